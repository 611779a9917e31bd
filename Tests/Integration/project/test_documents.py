"""Checks that the documents agree with each other and with the code."""

import re

import pytest

from harness.process import REPOSITORY

DOCUMENTS = [
    path
    for pattern in (
        "*.md",
        "Docs/*.md",
        "Docs/Deploy/*.md",
        "Docs/Examples/*.md",
        "Docs/Guides/*.md",
        "Docs/Internals/*.md",
        "Tests/Unit/**/README.md",
    )
    for path in sorted(REPOSITORY.glob(pattern))
]
EXAMPLES = ["Docs/Examples/Package.swift", "Docs/Examples/Sources/*/*", "Docs/Examples/Tests/*/*"]
DEPLOYMENT = ["Docs/Deploy/*.service", "Docs/Deploy/*.y*ml"]


def read(*patterns):
    return "\n".join(p.read_text("utf-8") for pattern in patterns for p in REPOSITORY.glob(pattern))


def prose(document):
    return re.sub(r"(?ms)^ *```.*?^ *```", "", document.read_text("utf-8"))


def anchors(document):
    headings = re.findall(r"(?m)^#+ (.*)", prose(document))
    return [re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings]


def test_links_resolve():
    broken = []
    for document in DOCUMENTS:
        for path, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", prose(document)):
            target = document.parent / path if path else document
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{document.name}: {path}#{anchor}")
    assert broken == []


def test_cited_identifiers_exist():
    """Finds references to types, members, tests and files that were renamed or deleted."""
    sources = ("Sources/**/*.swift", "Tests/*/**/*.swift", "Fuzz/Sources/**/*.swift")
    names = {p.stem for pattern in sources for p in REPOSITORY.glob(pattern)}
    names |= {p.name for p in REPOSITORY.glob("Tests/*/*")}
    code = read(*sources, "Package.swift", *EXAMPLES, *DEPLOYMENT)
    names |= set(re.findall(r"\w+", code))
    unknown = [
        f"{document.name}: {name}"
        for document in DOCUMENTS
        if document.name != "CHANGELOG.md"
        for span in re.findall(r"`([^`]+)`", prose(document))
        for name in re.findall(r"\b[A-Z]\w*\+[A-Z]\w*|\b[A-Za-z]*[a-z][A-Z]\w*", span)
        if name not in names
    ]
    assert unknown == []


@pytest.mark.parametrize(
    "document", ["Guides/Embedding.md", "Guides/Groups.md", "Reference.docc/Raft*.md"]
)
def test_embedding_documents_quote_the_examples(document):
    example = " ".join(read(*EXAMPLES).split())
    snippets = re.findall(r"(?s)```swift\n(.*?)```", read(f"Docs/{document}"))
    assert snippets
    for snippet in snippets:
        assert " ".join(snippet.split()) in example


def test_public_declarations_are_documented():
    source = re.sub(r"(?m)^( *@\w+(\(.*\))?)+\n", "", read("Sources/**/*.swift"))
    declarations = re.findall(r"(?m)^(?=(.*)\n *((?:@\w+ )*public (?!import).*))", source)
    assert declarations
    assert [line for previous, line in declarations if "///" not in previous] == []
