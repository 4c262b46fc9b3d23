"""A small template language for random commands.

A template is a BSON value in which some parts stand for choices:

    "~name"             the rule `name`, also as a field name
    (a, b)              one of several templates, also as a field name
    Weighted            the same, with unequal probabilities
    Constant            the same, but chosen again whenever a command's shape is repeated
    Repeat              several elements of a list, or several fields under the key "..."
    {"name?": t}        an optional field
    {"...": t}          the fields of the document that `t` produces
    a function          its result, given the `Source`
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from types import FunctionType

OPTIONAL_FIELD_PROBABILITY = 0.3


class Weighted:
    """A choice among `(weight, template)` pairs."""

    def __init__(self, *pairs):
        self.weights, self.templates = zip(*pairs, strict=True)


class Constant:
    """A choice of a value that does not affect the shape of the command."""

    def __init__(self, *templates):
        self.templates = templates


@dataclass(frozen=True)
class Repeat:
    template: object
    least: int
    most: int


@dataclass(frozen=True)
class Recursive:
    """A rule that can contain itself. `leaf` is used at the depth limit, and often before it."""

    leaf: object
    branch: object


class Source:
    """Expands templates. Two sources with one `shape` seed differ only in their constants."""

    def __init__(self, rules, shape, constants=None, depth=2):
        self._rules = rules
        self.random = Random(shape)
        self._constants = Random(f"{shape}/{constants}")
        self._depth_max = depth
        self._depth = 0

    def chance(self, probability):
        return self.random.random() < probability

    def expand(self, template):
        kind = type(template)
        if kind is str:
            return self.expand(self._rules[template[1:]]) if template[:1] == "~" else template
        if kind is tuple:
            return self.expand(self.random.choice(template))
        if kind is dict:
            return self._document(template)
        if kind is list:
            return [value for item in template for value in self._elements(item)]
        if kind is Weighted:
            return self.expand(self.random.choices(template.templates, template.weights)[0])
        if kind is Constant:
            return self._constant(template)
        if kind is Recursive:
            return self._recursive(template)
        return template(self) if kind is FunctionType else template

    def _elements(self, template):
        if type(template) is not Repeat:
            return [self.expand(template)]
        count = self.random.randint(template.least, template.most)
        return [self.expand(template.template) for _ in range(count)]

    def _document(self, template):
        document = {}
        for name, value in template.items():
            if name == "...":
                for fields in self._elements(value):
                    document |= fields
            elif name[-1:] != "?":
                document[self.expand(name)] = self.expand(value)
            elif self.chance(OPTIONAL_FIELD_PROBABILITY):
                document[self.expand(name[:-1])] = self.expand(value)
        return document

    def _constant(self, constant):
        shape, self.random = self.random, self._constants
        value = self.expand(self.random.choice(constant.templates))
        self.random = shape
        return value

    def _recursive(self, rule):
        if self._depth and self.chance(0.3 + 0.7 * self._depth / self._depth_max):
            return self.expand(rule.leaf)
        self._depth += 1
        value = self.expand(rule.branch)
        self._depth -= 1
        return value
