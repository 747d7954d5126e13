//! Each command, with the task that it becomes.

use super::*;

const NOW: i64 = 1_000_000;

fn plan(line: &str) -> Result<Option<KeyPlan>, Reply> {
    let words: Vec<Bytes> = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let info = longshore_redis::commands::find(&words)?;
    KeyPlan::parse(info.name, "ns", &words[1..], (NOW, true))
}

fn action(line: &str) -> Action {
    let plan = plan(line).unwrap().unwrap_or_else(|| panic!("{line} is not for a key"));
    assert_eq!((plan.tasks.len(), plan.joined), (1, Joined::One), "{line}");
    plan.tasks[0].action.clone()
}

fn set(value: &str, lifetime: Lifetime, condition: Condition) -> KeyCommand {
    let value = value.as_bytes().to_vec().into();
    KeyCommand::Set { namespace: "ns".into(), key: b"k".to_vec(), value, lifetime, condition }
}

#[test]
fn commands_become_tasks() {
    use Condition::*;
    let add = |by| KeyCommand::Add { namespace: "ns".into(), key: b"k".to_vec(), by };
    let delete = KeyCommand::Delete { namespace: "ns".into(), key: b"k".to_vec(), condition: Always };
    let expire = |ms| KeyCommand::Expire {
        namespace: "ns".into(),
        key: b"k".to_vec(),
        ttl_ms: Some(ms),
        condition: Always,
    };
    let table = [
        ("SET k v", set("v", Lifetime::Forever, Always), Shown::Done),
        ("SET k v EX 5 NX", set("v", Lifetime::ForMs(5_000), IfAbsent), Shown::Done),
        ("SETEX k 5 v", set("v", Lifetime::ForMs(5_000), Always), Shown::Done),
        ("PSETEX k 5 v", set("v", Lifetime::ForMs(5), Always), Shown::Done),
        ("SETNX k v", set("v", Lifetime::Forever, IfAbsent), Shown::Flag),
        ("INCR k", add(1), Shown::Sum),
        ("DECRBY k -7", add(7), Shown::Sum),
        ("EXPIRE k 5", expire(5_000), Shown::Flag),
        ("EXPIREAT k 1005", expire(5_000), Shown::Flag),
        ("PEXPIRE k 0", delete, Shown::Flag),
    ];
    for (line, command, shown) in table {
        assert_eq!(action(line), Action::Change(command, shown), "{line}");
    }
    assert_eq!(action("getex k"), Action::Read(View::Value));
    assert_eq!(action("getex k persist"), Action::Update(Update::Retime { ttl_ms: None }));
    assert!(matches!(action("getdel k"), Action::Update(Update::Delete)));
    assert_eq!(plan("ping").unwrap(), None);
    for (line, count, joined) in
        [("mget a b a", 3, Joined::List), ("del a b", 2, Joined::Sum), ("mset a 1 b 2", 2, Joined::Done)]
    {
        let plan = plan(line).unwrap().unwrap();
        assert_eq!((plan.tasks.len(), plan.joined), (count, joined), "{line}");
    }
}

#[test]
fn wrong_arguments_are_refused() {
    let long = format!("set {} v", "k".repeat(1025));
    let table = [
        ("mset a 1 b", "wrong number of arguments for 'mset' command"),
        ("incrby k x", "value is not an integer"),
        ("decrby k -9223372036854775808", "decrement would overflow"),
        ("setex k 0 v", "invalid expire time in 'setex' command"),
        (&long, "a key has 1 to 1024 bytes"),
    ];
    for (line, expected) in table {
        let Err(Reply::Error(text)) = plan(line) else { panic!("{line}") };
        assert!(text.contains(expected), "{text}");
    }
}

fn found(value: &str) -> Option<StoredValue> {
    Some(StoredValue {
        is_packed: false,
        value: value.as_bytes().to_vec().into(),
        version: 7,
        ttl_ms: Some(1_500),
    })
}

#[test]
fn replies_show_what_was_found() {
    let table = [
        (View::Value, Reply::text("abc"), Reply::Nothing),
        (View::Length, Reply::Int(3), Reply::Int(0)),
        (View::Type, Reply::Status("string"), Reply::Status("none")),
        (View::Exists, Reply::Int(1), Reply::Int(0)),
        (View::TtlSeconds, Reply::Int(2), Reply::Int(-2)),
        (View::TtlMilliseconds, Reply::Int(1_500), Reply::Int(-2)),
    ];
    for (view, present, absent) in table {
        assert_eq!((view.show(found("abc")), view.show(None)), (present, absent), "{view:?}");
    }
}

#[test]
fn updates_change_only_what_they_have_read() {
    let update = |line: &str, value: Option<StoredValue>| match action(line) {
        Action::Update(update) => update.step("ns", b"k", value),
        other => panic!("{other:?}"),
    };
    let same = Condition::IfVersion(7);
    let forever = |value| Some(set(value, Lifetime::Forever, same));
    assert_eq!(update("getset k new", found("old")), (forever("new"), Reply::text("old")));
    assert_eq!(update("set k new get nx", found("old")), (None, Reply::text("old")));
    let first = Some(set("new", Lifetime::Forever, Condition::IfAbsent));
    assert_eq!(update("set k new get nx", None), (first, Reply::Nothing));
    assert_eq!(update("set k new get xx", None), (None, Reply::Nothing));
    let longer = Some(set("oldnew", Lifetime::Keep, same));
    assert_eq!(update("append k new", found("old")), (longer, Reply::Int(6)));
    assert_eq!(update("getdel k", None), (None, Reply::Nothing));
}
