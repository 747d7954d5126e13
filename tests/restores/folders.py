"""The user's files reach a project's folders after a rename, a move, a restore and a failover. Needs three hosts."""

import shutil

import data
from data import compose_file, files, on_terminal, pinned, point, shell, up, write

from checks import same, says

set_up = data.set_up


def containers(hosts, project):
    return hosts.running(hosts.home(project), project, "app")


def follow(hosts, repository, project):
    return hosts.type(f"follow {hosts.serve_git()}{hosts.files}/{repository} -p {project} --key-secret git-key --take-over")


def commit(hosts, repository, texts):
    for path, text in texts.items():
        write(hosts, f"{repository}/data/{path}", text)
    script = "git init -q && git add -A && git -c user.name=ci -c user.email=ci@example commit -qm change"
    hosts.run("sh", "-c", script, cwd=hosts.files / repository)


def check_data_follows_a_renamed_project_folder(hosts):
    mounts = ["./data:/data"]
    up(hosts, "folder", mounts)
    shell(hosts, "folder", "echo many >/data/rows")
    point(hosts, "folder")
    hosts.type("down folder")
    for old, new in [("folder", "while-down"), ("while-down", "while-up")]:
        (hosts.files / old).rename(hosts.files / new)
        says(up(hosts, "folder", mounts, "--take-over", folder=new), f"./data is used at {hosts.files / new}/data")
        same(files(hosts, "folder"), {"rows": "many"})
        assert not (hosts.files / old).exists()
    shutil.copytree(hosts.files / "while-up", hosts.files / "second")
    says(up(hosts, "folder", mounts, "--take-over", folder="second"), "./data here is not used")
    point(hosts, "folder")
    same(pinned(hosts, "folder"), [])


def check_changes_of_the_user_arrive_after_a_move_and_the_data_can_return(hosts):
    mounts = ["./data:/data"]
    page = write(hosts, "site/data/page", "1")
    film = write(hosts, "downloads/films/film", "long")
    up(hosts, "site", mounts)
    shell(hosts, "site", "echo old >/data/rows")
    hosts.type("project move site --to p2")
    shell(hosts, "site", "echo new >/data/rows")
    page.write_text("2")
    write(hosts, "site/data/inbox", "letter")
    film.parent.rename(page.with_name("films"))
    says(up(hosts, "site", mounts), "it gets 3 changed files")
    same(files(hosts, "site"), {"page": "2", "rows": "new", "inbox": "letter", "films/film": "long"})

    # A file that a container has consumed does not come again. One that both have changed is refused.
    shell(hosts, "site", "busybox rm /data/inbox")
    rows = write(hosts, "site/data/rows", "mine")
    says(up(hosts, "site", mounts, code=1), "both you and a container have changed rows")
    hosts.type(f"cp site-app:/data/rows {rows}")
    up(hosts, "site", mounts)
    rows.write_text("mine")
    says(up(hosts, "site", mounts, "--in-place", code=1), "project move site --to self")
    hosts.type("project move site --to self")
    page.write_text("3")
    says(up(hosts, "site", mounts), "with --in-place")
    shell(hosts, "site", "echo last >/data/log")
    expected = {"page": "3", "rows": "mine", "films/film": "long", "log": "last"}
    same(files(hosts, "site"), expected)

    says(up(hosts, "site", mounts, "--in-place"), "./data has data, in place")
    page.write_text("4")
    same(files(hosts, "site"), expected | {"page": "4"})
    [former] = hosts.files.glob("site/data.before-*")
    same((former / "inbox").read_text(), "letter")

    # What a restore has discarded is still in the folder, and must not count as the user's change.
    point(hosts, "site")
    shell(hosts, "site", "echo ruined >/data/rows")
    hosts.type("point restore site")
    hosts.run("chmod", "-R", "g+w", page.parent)
    page.write_text("5")
    up(hosts, "site", mounts)
    same(files(hosts, "site"), expected | {"page": "5"})
    hosts.run("cp", "-r", hosts.files / "site", hosts.files / "clone")
    says(up(hosts, "site", mounts, "--take-over", folder="clone"), "nothing of ./data is sent")
    write(hosts, "clone/data/page", "6")
    up(hosts, "site", mounts, folder="clone")
    same(files(hosts, "site"), expected | {"page": "6"})

    up(hosts, "neighbour", ["../clone/data:/data"])
    says(up(hosts, "site", mounts, "--in-place", folder="clone", code=1), "the project neighbour uses that folder")


def check_refused_deploy_sends_no_file_and_a_dry_run_finds_the_conflict(hosts):
    mounts = ["./data:/data", "old:/other"]
    page = write(hosts, "dry/data/page", "1")
    up(hosts, "dry", mounts)
    shell(hosts, "dry", "echo old >/data/rows")
    before = containers(hosts, "dry")
    says(up(hosts, "dry", mounts, "--in-place"), "--in-place returns nothing")
    same(containers(hosts, "dry"), before)

    hosts.type(f"point restore {point(hosts, 'dry')}")
    shell(hosts, "dry", "echo new >/data/rows")
    page.write_text("2")
    says(up(hosts, "dry", mounts, "--in-place --dry-run"), "the data returns to")
    renamed = compose_file(hosts, "dry", ["./data:/data", "new:/other"])
    says(on_terminal(hosts, f"up -f {renamed}", "n", code=1), "no longer uses the volume dry_old")
    same(files(hosts, "dry"), {"page": "1", "rows": "new"})

    write(hosts, "dry/data/rows", "mine")
    for options in ("--in-place --dry-run", "--dry-run", "--in-place"):
        says(up(hosts, "dry", mounts, options, code=1), "both you and a container have changed rows")


def check_commits_arrive_after_a_move(hosts):
    mounts = ["./data:/data"]
    write(hosts, "blog/data/untracked", "mine")
    for path in ("page", "menu", "settings"):
        write(hosts, f"blog/data/{path}", "1")
    up(hosts, "blog", mounts)
    shell(hosts, "blog", "echo old >/data/rows; echo theirs >/data/settings")
    up(hosts, "blog", mounts, "--force-recreate")

    compose_file(hosts, "blog", mounts, folder="repository")
    commit(hosts, "repository", {"page": "1", "menu": "1", "settings": "1"})
    follow(hosts, "repository", "blog")
    hosts.type("project move blog --to p2")
    commit(hosts, "repository", {"page": "2", "post": "new"})
    hosts.type("sync blog")
    expected = {"page": "2", "post": "new", "menu": "1", "settings": "theirs", "rows": "old", "untracked": "mine"}
    same(files(hosts, "blog"), expected)

    hosts.type("project move blog --to p3")
    (hosts.files / "repository/data/menu").unlink()
    commit(hosts, "repository", {"page": "3"})
    hosts.type("sync blog")
    same(files(hosts, "blog"), expected | {"page": "3"})
    commit(hosts, "repository", {"settings": "2"})
    says(hosts.type("sync blog", code=1), "both you and a container have changed ./data/settings")
    hosts.type("unfollow blog")


def check_first_commit_after_a_move_names_the_files_that_it_leaves(hosts):
    mounts = ["./data:/data"]
    write(hosts, "wiki/data/page", "1")
    up(hosts, "wiki", mounts)
    shell(hosts, "wiki", "echo theirs >/data/settings")
    up(hosts, "wiki", mounts, "--force-recreate")
    hosts.type("project move wiki --to p2")

    compose_file(hosts, "wiki", mounts, folder="pages")
    commit(hosts, "pages", {"page": "1", "settings": "mine", "post": "new"})
    followed = follow(hosts, "pages", "wiki")
    for printed in (followed, hosts.type("ls wiki")):
        says(printed, "your version of ./data/settings was not delivered")
    same(files(hosts, "wiki"), {"page": "1", "settings": "theirs", "post": "new"})
    hosts.type("unfollow wiki")


def check_failover_brings_or_names_the_files_that_are_newer_than_its_point(hosts):
    mounts = ["./data:/data"]

    def up_from_afar():
        hosts.run(hosts.longshore, "--data-dir", hosts.folder / "2", "up", "-f", compose_file(hosts, "copied", mounts), "--on=p1")

    for project in ("dags", "copied"):
        write(hosts, f"{project}/data/page", "1")
    obsolete = write(hosts, "copied/data/obsolete", "1")
    write(hosts, "copied/data/settings", "1")
    up(hosts, "dags", mounts)
    up_from_afar()
    shell(hosts, "copied", "echo theirs >/data/settings")
    for project in ("dags", "copied"):
        shell(hosts, project, "echo many >/data/rows")
        point(hosts, project)
        write(hosts, f"{project}/data/page", "2")
    obsolete.unlink()
    shell(hosts, "copied", "echo -n 2 >/data/settings")
    write(hosts, "copied/data/settings", "2")
    up(hosts, "dags", mounts)
    up_from_afar()
    hosts.lose(1)

    hosts.fail_over("copied")
    says(up(hosts, "copied", mounts), "your version of ./data/settings was not delivered")
    same(files(hosts, "copied"), {"rows": "many", "page": "2", "settings": "theirs"})

    hosts.fail_over("dags")
    write(hosts, "dags/data/dag", "new")
    for options in ("--dry-run", ""):
        says(up(hosts, "dags", mounts, options), 'lacks the later changes of "page";')
    same(files(hosts, "dags"), {"rows": "many", "dag": "new", "page": "1"})
    assert "lacks the later changes" not in up(hosts, "dags", mounts)
    (hosts.files / "dags/data/page").touch()
    up(hosts, "dags", mounts)
    same(files(hosts, "dags"), {"rows": "many", "dag": "new", "page": "2"})
