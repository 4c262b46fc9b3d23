"""Documents that share arrays are encoded as they would be singly."""

from __future__ import annotations

import random

from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.shared_arrays import SharedArrays


def test_generated_batches():
    rng, shared, reused = random.Random(1), SharedArrays(), 0
    for _ in range(100):
        values = [1, "a", None, [], *([{"n": rng.random()}] * 9 for _ in range(2))]
        batch = [
            {name: rng.choice(values) for name in rng.sample(["a", "é", "", "long"], 3)}
            for _ in range(rng.randint(1, 5))
        ]
        encoder = shared.encoder_for(batch)
        reused += encoder is not encode
        assert list(map(encoder, batch)) == list(map(encode, batch))
    assert reused > 30
