"""Adapts the pages of the repository to the site that MkDocs builds from them. tools/docs sets REPOSITORY."""

import json
import os
import posixpath
import re
import textwrap
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[2]
SOURCES = os.environ["REPOSITORY"] + "/blob/main/"
# Code is matched too, so that it stays as it is.
CODE_OR_LINK = re.compile(r"```.*?```|\]\((?P<path>[^)#\s]+)(?P<anchor>#[^)\s]*)?\)", re.DOTALL)
TABLE_ROW = re.compile(r"^\|.*", re.MULTILINE)
CODE_OR_LIST_ITEM = re.compile(r"(?s:```.*?```)|^(?P<first>(?P<marker>- |\d\. ).*)(?P<rest>(?:\n+  .*)+)", re.MULTILINE)
VERSION_HEADING = re.compile(r"^## \[([^]]+)\](?!\()", re.MULTILINE)
# The site has a page of its own for each of these source files.
RENDERED = {"include/redlock.h": "reference/index.md"}


def on_config(config: MkDocsConfig) -> None:
    """Adds the pages of the C reference to the navigation, and any page in docs/ that it does not list."""
    pages = Path(config.docs_dir)
    index = (pages / "reference/index.md").read_text()
    reference = [f"reference/{name}" for name in ["index.md", *re.findall(r"\]\((\w+\.md)\) \|", index)]]
    next(section["API reference"] for section in config.nav if "API reference" in section).append({"C": reference})
    listed = str(config.nav)
    if others := [f"docs/{page.name}" for page in sorted(pages.glob("docs/*.md")) if f"docs/{page.name}" not in listed]:
        config.nav.append({"More": others})


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    markdown = with_deep_lists(VERSION_HEADING.sub(r"## \1", markdown))
    return with_api_link(with_plain_pipes(with_site_links(markdown, page, files)), page, files)


def on_post_build(config: MkDocsConfig) -> None:
    search = Path(config.site_dir) / "search"
    name_pages_in_results(search / "search_index.json")
    prefer_headings(search / "worker.js")


def prefer_headings(worker: Path) -> None:
    """Ranks a match in a heading first, so that a search for a function finds its own entry. MkDocs has no option for this."""
    script, field = worker.read_text(), "this.field('title')"
    if field not in script:
        raise PluginError(f"{worker} no longer contains {field}: adapt prefer_headings to this version of MkDocs")
    worker.write_text(script.replace(field, "this.field('title', {boost: 10})"))


def name_pages_in_results(path: Path) -> None:
    """Names the page in the title of each search result, because all language pages have the same headings."""
    index = json.loads(path.read_text())
    titles = {entry["location"]: entry["title"] for entry in index["docs"]}
    for entry in index["docs"]:
        page_title = titles[entry["location"].partition("#")[0]]
        if entry["title"] != page_title:
            entry["title"] = f"{page_title} › {entry['title']}"
    path.write_text(json.dumps(index))


def with_plain_pipes(markdown: str) -> str:
    """GitHub needs a backslash before a pipe in the code of a table cell, but MkDocs would show that backslash."""

    def unescaped(row: re.Match[str]) -> str:
        return re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), row[0])

    return TABLE_ROW.sub(unescaped, markdown)


def with_deep_lists(markdown: str) -> str:
    """On GitHub, the rest of a list item lines up with its first word, but MkDocs needs four spaces."""

    def indented(item: re.Match[str]) -> str:
        if item["marker"] is None:
            return item[0]
        return item["first"] + textwrap.indent(item["rest"], " " * (4 - len(item["marker"])))

    return CODE_OR_LIST_ITEM.sub(indented, markdown)


def with_api_link(markdown: str, page: Page, files: Files) -> str:
    """Links the page of a language to its API reference, which exists only on the site."""
    for reference in (f"api/{page.file.name}/index.html", f"api/{page.file.name}/index.md"):
        if page.file.src_uri.startswith("docs/") and files.get_file_from_path(reference):
            return markdown.replace("\n## ", f"\nThe [API reference](../{reference}) describes each call in full.\n\n## ", 1)
    return markdown


def with_site_links(markdown: str, page: Page, files: Files) -> str:
    """Points each link to the site if the site has its target, and otherwise to the source file in the repository."""
    directory = posixpath.dirname(page.file.src_uri) or "."

    def redirected(link: re.Match[str]) -> str:
        path, anchor = link["path"], link["anchor"] or ""
        if path is None:
            return link[0]
        file = path.removeprefix(SOURCES) if path.startswith(SOURCES) else posixpath.normpath(f"{directory}/{path}")
        file = RENDERED.get(file, file)
        if files.get_file_from_path(file):
            return f"]({posixpath.relpath(file, directory)}{anchor})"
        # A link to a file that does not exist stays as it is, and MkDocs reports it.
        return f"]({SOURCES}{file}{anchor})" if (ROOT / file).exists() else link[0]

    return CODE_OR_LINK.sub(redirected, markdown)
