"""Index PSDB's manual through LangChain, and answer a question with the best passages.

    pip install -r examples/langchain/requirements.txt
    psdb up &
    python examples/langchain/ask_the_manual.py "What happens when the disk is full?"

The first run downloads the embedding model (90 MB) from Hugging Face. No API key is needed.
"""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from langchain_core.documents import Document
from langchain_core.embeddings import Embeddings
from langchain_mongodb import MongoDBAtlasVectorSearch
from langchain_mongodb.retrievers import MongoDBAtlasHybridSearchRetriever
from langchain_text_splitters import MarkdownHeaderTextSplitter, RecursiveCharacterTextSplitter
from pymongo import MongoClient
from pymongo.collection import Collection
from tokenizers import Tokenizer

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
ONNX_EXPORT = "Xenova/all-MiniLM-L6-v2"
"""The same weights in the ONNX format, which runs without PyTorch."""
DIMENSIONS = 384
GUIDES = Path(__file__).resolve().parents[2] / "docs" / "guides"


class MiniLM(Embeddings):
    """Sentence embeddings: the normalized mean of the model's token vectors."""

    def __init__(self) -> None:
        """Load the model, downloading it on first use."""
        self._tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
        self._tokenizer.no_padding()
        self._tokenizer.enable_truncation(256)
        self._model = onnxruntime.InferenceSession(hf_hub_download(ONNX_EXPORT, "onnx/model.onnx"))

    def embed_query(self, text: str) -> list[float]:
        """Embed one text."""
        ids = np.array([self._tokenizer.encode(text).ids], np.int64)
        inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": 0 * ids}
        mean = self._model.run(None, inputs)[0][0].mean(axis=0)
        return list(map(float, mean / np.linalg.norm(mean)))

    def embed_documents(self, texts: list[str]) -> list[list[float]]:
        """Embed several texts."""
        return [self.embed_query(text) for text in texts]


def passages() -> list[Document]:
    """Split the guides into passages that begin with their headings."""
    by_heading = MarkdownHeaderTextSplitter([("#", "page"), ("##", "section")])
    by_size = RecursiveCharacterTextSplitter(chunk_size=800, chunk_overlap=0)
    found = []
    for path in sorted(GUIDES.glob("*.md")):
        sections = by_heading.split_text(path.read_text(encoding="utf-8"))
        for passage in by_size.split_documents(sections):
            text = f"{': '.join(passage.metadata.values())}\n{passage.page_content}"
            found.append(Document(text, metadata={"source": path.name}))
    return found


def open_store(collection: Collection[Any]) -> MongoDBAtlasVectorSearch:
    """Return the vector store, and fill it if it is empty. LangChain creates the index."""
    store = MongoDBAtlasVectorSearch(
        collection, MiniLM(), index_name="vectors", dimensions=DIMENSIONS, auto_create_index=True
    )
    if collection.find_one() is None:
        print(f"Indexed {len(store.add_documents(passages()))} passages.")
    return store


def main() -> None:
    """Print the passages that answer the question."""
    parser = argparse.ArgumentParser(description="Answer a question about PSDB from its manual.")
    parser.add_argument("question")
    parser.add_argument("--uri", default="mongodb://127.0.0.1:27017")
    args = parser.parse_args()
    with MongoClient(args.uri) as client:
        # This retriever creates a text index, and fuses the ranks of both kinds of search.
        retriever = MongoDBAtlasHybridSearchRetriever(
            vectorstore=open_store(client.manual.passages), search_index_name="words", k=5
        )
        # To have a language model phrase the answer, pipe the retriever into a prompt instead.
        chain = retriever | (lambda found: found[:2])
        for passage in chain.invoke(args.question):
            print(f"\n[{passage.metadata['source']}] {passage.page_content}")


if __name__ == "__main__":
    main()
