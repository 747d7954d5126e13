"""The database of the guide gets its table back."""

import pages

HOSTS = 3
PAGE = "docs/guides/database.md"
PAGES = [PAGE]


def check_table_comes_back(reader):
    reader.machines.publish("postgres")
    reader.form_fleet()
    reader.alike = ["ash", "birch", "cedar"]
    reader.write("compose.yaml", pages.block(PAGE, "yaml"))
    seen = "".join(reader.follow(PAGE))
    assert not pages.internal_words(seen), seen
