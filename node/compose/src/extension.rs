//! The keys of `x-longshore`. The parser, and the page and the schema in `docs/reference/`,
//! all follow from these tables.

use crate::shape::Shape::*;
use crate::shape::{COMMAND, Shape, Table};

const fn text(about: &'static str) -> Shape {
    About(about, &Text)
}

const fn texts(about: &'static str) -> Shape {
    About(about, &OneOrList(&Text))
}

pub(crate) const PROJECT: Table = &[
    (
        "backup",
        About(
            "`false`: no backups. `true`, or a key of the schedule other than `pause`: backups whatever the fleet's default is, without its limits",
            &TextOr(&Keys(BACKUP)),
        ),
    ),
    (
        "failover",
        About(
            "What happens when the host dies. A single value stands for `without_data`, but `manual` beside a mirror concerns only the mirror",
            &TextOr(&Keys(FAILOVER)),
        ),
    ),
    ("labels", About("Labels of the project, as with `--label`", &Pairs)),
    (
        "mirror",
        About(
            "Experimental. `true`: a second host has every write that the containers have synced",
            &TextOr(&Keys(MIRROR)),
        ),
    ),
    ("state", About("Small texts that every backup contains, as with `KEY=VALUE`", &Pairs)),
    ("ttl", text("Remove the project's record after this long without services and backups; `0`: never")),
];

pub(crate) const BACKUP: Table = &[
    ("every", text("Time between two backups, at least `10s`. Default: `10m`")),
    ("keep", text("How long a backup stays. Default: `24h`")),
    ("hourly", text("Also keep the newest backup of so many hours")),
    ("daily", text("Also keep the newest backup of so many days")),
    ("monthly", text("Also keep the newest backup of so many months")),
    (
        "pause",
        text(
            "Longest pause of the containers, `1s` to `60s`. Default: `1s`, and `5s` with a schedule of your own",
        ),
    ),
    (
        "consistency",
        text("`pause`, `stop` or `clone`: how the containers are kept from writing. Default: `pause`"),
    ),
    ("quota", text("Most data in a backup, such as `20g`; `0`: no limit")),
    (
        "offsite",
        About(
            "The target that gets copies, or `none`. Default: the fleet's first",
            &Short("target", &Keys(OFFSITE)),
        ),
    ),
    ("drill", text("Time between two test restores from the target; `0`: never. Default: `7d`")),
];

const MIRROR: Table =
    &[("size", text("Least space to reserve on both hosts, such as `50g`. Default: it follows the data"))];

const OFFSITE: Table = &[
    ("target", text("A name of `longshore target ls`, `default` or `none`")),
    ("every", text("Time between two copies. Default: `1h`")),
    ("hourly", text("Keep the newest copy of so many hours. Default: 24")),
    ("daily", text("Keep the newest copy of so many days. Default: 30")),
    ("monthly", text("Keep the newest copy of so many months. Default: 12")),
];

pub(crate) const FAILOVER: Table = &[
    (
        "max_loss",
        text(
            "Start on the newest backup on another host, unless that loses more writes than this, such as `20m`. Takes effect with three hosts",
        ),
    ),
    (
        "wait",
        text(
            "How long a failover waits for a silent host, `10s` to `1h`. Default: `90s`, and `10s` while a mirror is in sync",
        ),
    ),
    ("standby", text("`warm`: another host keeps the volumes written. Default: `cold`")),
    (
        "without_data",
        text(
            "When a project without data leaves a silent host: `auto`, a duration, or `manual`. Default: `auto`",
        ),
    ),
];

const HSTS: Shape = About(
    "`true`: tell browsers to use only HTTPS",
    &TextOr(&Keys(&[
        ("max_age", text("For how long")),
        ("preload", text("`true`: allow the browsers' built-in lists")),
        ("subdomains", text("`true`: also for all names below")),
    ])),
);
const COMPRESS: Shape = text("Whether the proxy compresses answers");
const STICKY: Shape = text("`true`: a cookie keeps each client with one container");

const GATE: Table = &[
    ("url", text("The service that decides")),
    ("headers", texts("Headers of its answer that the request gets")),
    ("cookies", texts("Cookies of its answer that the client gets")),
];

pub(crate) const ROUTE: Table = &[
    ("domain", text("The host name")),
    ("path", text("Only requests below this path")),
    ("port", text("The container's port")),
    ("strip", text("`true`: the container gets the path without that prefix")),
    ("protocol", text("`h2c` for gRPC, or `https`: what the proxy speaks with the container")),
    ("redirect", text("Answer with a redirect to this address")),
    ("tls", text("`off`: port 80 serves the name. `dns`: its certificate is proved by DNS")),
    ("allow", texts("Only clients from these addresses and networks")),
    ("basic_auth", text("The secret with the users and their password hashes")),
    ("forward_auth", About("Ask another service before each request", &Short("url", &Keys(GATE)))),
    ("preflights", text("`true`: CORS preflights pass without a login")),
    ("delegate", About("The paths of this name that other projects may serve", &Pairs)),
    ("max_body", text("Largest body of a request")),
    ("request_headers", About("Headers to set in requests", &Named(&Text))),
    ("response_headers", About("Headers to set in answers", &Named(&Text))),
    (
        "timeouts",
        About(
            "Time limits of a request",
            &Keys(&[
                ("response", text("Until the answer begins")),
                ("stall", text("For a transfer without progress")),
            ]),
        ),
    ),
    ("compress", COMPRESS),
    ("hsts", HSTS),
    ("sticky", STICKY),
];

const CANARY: Table = &[
    (
        "steps",
        About(
            "The percentages of the connections that a new version gets, in turn",
            &Whole(&OneOrList(&Text)),
        ),
    ),
    ("each", text("The length of a step")),
    ("max_errors", text("The share of errors that rolls the deploy back")),
];

const SCALE: Table = &[
    ("min", text("Fewest containers")),
    ("max", text("Most containers")),
    ("cpu", text("The use of processors to aim at")),
    ("memory", text("The use of memory to aim at")),
    ("requests", text("The requests a second for each container to aim at")),
];

const UPDATE: Table = &[
    ("cron", text("When the fleet looks for a newer image of the tag")),
    ("timezone", text("The time zone of `cron`")),
    ("min_age", text("How long the fleet must have known that image")),
    ("point", text("`false`: take no backup before a newer image")),
];

const POINT: Table = &[
    ("tar", About("The command that prints the tar", &COMMAND)),
    ("path", text("The folder that the tar replaces")),
    ("user", text("The user of the command")),
];

pub(crate) const SERVICE: Table = &[
    ("domain", About("Host names that lead to the service, with HTTPS", &Whole(&OneOrList(&Text)))),
    ("port", text("The container's port for those names")),
    (
        "routes",
        About(
            "Host names and paths with options of their own",
            &Whole(&List(&Short("domain", &Keys(ROUTE)))),
        ),
    ),
    ("compress", COMPRESS),
    ("hsts", HSTS),
    ("sticky", STICKY),
    ("canary", About("Give a new version a part of the requests first", &Keys(CANARY))),
    ("scale", About("Let the number of containers follow the load", &Keys(SCALE))),
    ("allow", texts("The other projects that may reach the service")),
    (
        "cache",
        About(
            "`true`: the fleet answers in place of this Redis",
            &TextOr(&Keys(&[("start_empty", text("`true`: begin without the keys that Redis has stored"))])),
        ),
    ),
    ("point", About("Back up a folder by a command's output, without a pause", &Keys(POINT))),
    ("scratch", texts("Anonymous volumes that are disposable; `true`: all")),
    ("timeout", text("Time limit of a job or a hook")),
    ("update", About("Newer images", &Keys(UPDATE))),
];

pub(crate) const MOUNT: Table = &[
    ("backup", text("For an absolute path. `true`: backups have it. `false`: it needs none")),
    ("data", text("`true`: a relative path is data from the start")),
    ("scratch", text("`true`: an anonymous volume is disposable")),
];

pub(crate) const PORT: Table =
    &[("proxy_protocol", text("`v2`: the container gets the client's address in a PROXY header"))];

pub(crate) const SECRET: Table = &[("env", text("Also put the secret into the variable of this name"))];

pub(crate) const VOLUME: Table = &[("shared", text("`true`: all hosts reach the same data"))];
