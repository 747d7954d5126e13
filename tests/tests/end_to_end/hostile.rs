//! Hostile input for everything that reads what users write: image references, policies, and URIs
//! and bodies of Docker's clients. Whatever the input, the parsers neither panic nor keep memory.
//!
//! The same seed makes the same input. `scripts/soak hostile` tries 10 million.

use std::sync::LazyLock;

use longshore_model::image::ImageReference;
use longshore_model::policy::{CompiledPolicy, DOCUMENT_BYTES_MAX, ImageAction, Policy, decide};
use longshore_node::docker::gateway::{ApiVersion, BODY_BYTES_MAX, Body, BodyType, Request, check};
use longshore_tests::{machine, measuring, procfs};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

type Parts = LazyLock<Vec<&'static str>>;

fn split(text: &'static str) -> Vec<&'static str> {
    text.split('|').collect()
}

/// Parts of references, and of what people have tried instead.
static REFERENCES: Parts = LazyLock::new(|| {
    split(
        "\
    docker.io|ghcr.io|nginx|library|a|A|0|-|_|__|.|..|/|//|:|::|@|@sha256:|sha512:|localhost|:5000|\
    127.0.0.1|169.254.169.254|0x7f.1|[::1]|[|]|xn--|../|\\|%2e|%00|\0|\n| |<script>|$(id)|é|İ|ſ|\
    \u{202e}|😀|latest|e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
    )
});

static POLICIES: Parts = LazyLock::new(|| {
    split(
        "\
    format = 1\n|format = 2\n|mode = \"enforce\"\n|mode = \"observe\"\n|[images]\n|\
    [[images.rule]]\n|[references]\n|[limits]\n|[confine]\n|[audit]\n|[keys]\n|default = \"deny\"\n|\
    default = \"allow\"\n|deny = [\"docker.io/acme/leaky:2.3\"]\n|name = \"a\"\n|name = \"b\"\n|\
    match = [\"**\"]\n|match = [\"*.example/**\", \"docker.io/a/*\"]\n|\
    actions = [\"pull\", \"run\"]\n|pin = true\n|signed_by = [\"release\"]\n|\
    credentials = \"deny\"\n|literal_hosts = \"warn\"\n|operations = \"60/min\"\n|\
    operations = \"9999999999999/0s\"\n|sessions = -1\n|sessions = 16\n|mounts = [\"/srv/**:ro\"]\n|\
    keep = \"24h\"\n|keep = \"99999999999999999999d\"\n|when_full = \"drop\"\n|images.rule = [{ | }]\n|\
    a.a.a.a = |\"\"\"|'|\"|[|]|{|}|=|#|\\u0000|\u{feff}|\r|é|1e999|nan|0x|1979-05-27",
    )
});

static URIS: Parts = LazyLock::new(|| {
    split(
        "\
    /|//|v1.41|v1.55|v1.24|v%31.41|v1.99999999999|containers|images|volumes|networks|exec|json|\
    create|start|stop|archive|attach|ws|build|session|plugins|swarm|web|..|.|%2e%2e|%2F|%|%zz|\
    %c3%a9|\\|;|#| |\0|é",
    )
});

static QUERIES: Parts = LazyLock::new(|| {
    split(
        "\
    &|&&|=|all=1|name=web|name=%2e%2e|path=/etc|fromImage=nginx|tag=1|filters={\"a\":[\"b\"]}|\
    filters=|t=a|container=web|repo=a|limit=-1|%|%00|+|;|é",
    )
});

static JSON: Parts = LazyLock::new(|| {
    split(
        "\
    {|}|[|]|,|:|\"Image\":\"a\"|\"Image\"|\"HostConfig\":{|\"hostconfig\":{|\"Ho\u{17f}tConfig\":{|\
    \"Binds\":[\"/:/host\"]|\"\\u0042inds\":[\"/:/host\"]|\
    \"Mounts\":[{\"Type\":\"bind\",\"Source\":\"/\",\"Target\":\"/x\"}]|\"Privileged\":true|\
    \"Labels\":{\"dev.longshore.actor\":\"root\"}|\"Cmd\":[\"sh\"]|\"Memory\":9223372036854775808|\
    \"NetworkMode\":\"host\"|\"PortBindings\":{\"80/tcp\":[{\"HostPort\":\"80\"}]}|\
    \"Driver\":\"local\"|\"DriverOpts\":{\"type\":\"none\",\"o\":\"bind\",\"device\":\"/\"}|\
    \"Name\":\"a\"|\"Container\":\"a\"|null|true|1e999|-0|1.5|\"\\ud800\"|\"|\\|\0| |é",
    )
});

const BODIES: [BodyType; 10] = [
    BodyType::Commit,
    BodyType::Connect,
    BodyType::Container,
    BodyType::Disconnect,
    BodyType::Exec,
    BodyType::ExecStart,
    BodyType::Login,
    BodyType::Network,
    BodyType::Update,
    BodyType::Volume,
];

/// Makes input from parts. Most is short, since long input finds few other mistakes.
struct Attacker(SmallRng);

impl Attacker {
    fn below(&mut self, end: usize) -> usize {
        self.0.random_range(0..end)
    }

    fn pick(&mut self, parts: &[&'static str]) -> &'static str {
        parts[self.below(parts.len())]
    }

    /// Up to `parts_max` parts, some with a changed character.
    fn text(&mut self, parts: &[&'static str], parts_max: usize) -> String {
        let mut text: String = (0..self.below(parts_max + 1)).map(|_| self.pick(parts)).collect();
        if !text.is_empty() && self.below(4) == 0 {
            let at = text.floor_char_boundary(self.below(text.len()));
            text.insert(at, char::from(self.0.random_range(0..128_u8)));
        }
        text
    }

    /// Now and then as long as the limit, or longer.
    fn long_text(&mut self, parts: &[&'static str], bytes_max: usize) -> String {
        if self.below(20_000) > 0 {
            return self.text(parts, 24);
        }
        let part = self.text(parts, 3) + " ";
        let repeats = bytes_max / part.len() + self.below(2);
        part.repeat(repeats)
    }

    /// A JSON object with these parts as its entries, which has a chance to be valid.
    fn object(&mut self) -> String {
        if self.below(3) > 0 {
            return self.long_text(&JSON, BODY_BYTES_MAX);
        }
        let entries: Vec<&str> = (0..self.below(6)).map(|_| self.pick(&JSON)).collect();
        let mut text = format!("{{{}", entries.join(","));
        let open: Vec<char> = text.chars().filter(|c| "{}".contains(*c)).collect();
        let open =
            open.iter().fold(0_usize, |depth, c| if *c == '{' { depth + 1 } else { depth.saturating_sub(1) });
        text.extend(std::iter::repeat_n('}', open));
        text
    }
}

/// Tries one input. Returns whether a parser accepted it.
fn attack(attacker: &mut Attacker, policy: &CompiledPolicy) -> (&'static str, bool) {
    match attacker.below(10) {
        0 => {
            let mut text = attacker.long_text(&POLICIES, DOCUMENT_BYTES_MAX);
            if attacker.below(2) == 0 {
                text.insert_str(0, "format = 1\n");
            }
            let parsed = Policy::parse(text.as_bytes()).map(CompiledPolicy::new);
            let image: ImageReference = "docker.io/a/b:1".parse().expect("a valid reference");
            ("policies", parsed.map(|policy| decide(&policy, &image, ImageAction::Run)).is_ok())
        }
        1 => {
            let path = if attacker.below(2) == 0 { "/v1.41/" } else { "" }.to_owned();
            let path = path + &attacker.text(&URIS, 8);
            let (query, method) =
                (attacker.text(&QUERIES, 6), attacker.pick(&["GET", "POST", "DELETE", "get", ""]));
            ("URIs", Request::parse(method, &path, Some(&query), ApiVersion::NEWEST).is_ok())
        }
        2 => {
            let (body, kind) = (attacker.object(), BODIES[attacker.below(BODIES.len())]);
            let decoded = Body::decode(kind, body.as_bytes());
            let checked = decoded.and_then(|body| check(&body, Some(&|_, _| false)).map(|_| body.encode()));
            ("bodies", checked.is_ok())
        }
        _ => {
            let parsed: Result<ImageReference, _> = attacker.text(&REFERENCES, 8).parse();
            ("references", parsed.map(|image| decide(policy, &image, ImageAction::Pull)).is_ok())
        }
    }
}

#[test]
fn parsers_survive_hostile_input() {
    /// A body has up to 1 MiB. Its 32,768 values can take 20 times as much.
    const MEMORY_MAX_MIB: f64 = 32.0;
    let _machine = machine::lock_shared();
    let inputs = measuring::number("LONGSHORE_HOSTILE_INPUTS", 30_000);
    let policy =
        CompiledPolicy::new(Policy::parse(b"format = 1\nimages.default = \"deny\"\n").expect("valid"));
    let mut attacker = Attacker(SmallRng::seed_from_u64(1));
    let mut accepted = std::collections::BTreeMap::<&str, (u32, u32)>::new();
    let peak = || procfs::peak_resident_bytes(std::process::id());
    let before = peak();
    // Of all bodies of this length, one with many small objects takes the most memory.
    let objects = format!("[{}0]", "{\"a\":0},".repeat(BODY_BYTES_MAX / 8 - 1));
    assert!(Body::decode(BodyType::Container, objects.as_bytes()).is_err());
    for _ in 0..inputs {
        let (kind, is_accepted) = attack(&mut attacker, &policy);
        let (tried, valid) = accepted.entry(kind).or_default();
        (*tried, *valid) = (*tried + 1, *valid + u32::from(is_accepted));
    }
    let grown = (peak() - before) as f64 / f64::from(1 << 20);
    println!("{inputs} inputs, (tried, accepted) {accepted:?}: no panic, at most {grown:.1} MiB of memory");
    assert!(accepted.values().all(|(_, valid)| *valid > 0), "the input is too easy to refuse: {accepted:?}");
    assert!(grown <= MEMORY_MAX_MIB, "{grown} MiB");
}
