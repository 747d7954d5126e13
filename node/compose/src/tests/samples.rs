//! The projects in `samples/`.

use std::path::Path;

use super::map;
use crate::{Input, load};

#[test]
fn every_sample_loads_without_notes_and_publishes_its_port() {
    let entries = Path::new(env!("CARGO_MANIFEST_DIR")).join("samples").read_dir().unwrap();
    let folders: Vec<_> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_dir()).collect();
    assert_eq!(folders.len(), 20);
    for folder in folders {
        let text = std::fs::read_to_string(folder.join("compose.yaml")).unwrap();
        assert!(text.contains("\nx-check:\n  path: /"), "{folder:?}");
        let variables = map(&[("IMAGE", "registry:5000/small:1"), ("PORT", "1234")]);
        let project = load(&Input { folder, variables, ..Input::default() }).unwrap();
        assert_eq!(project.notes, [""; 0], "{}", project.name);
        let ports = project.services.values().flat_map(|service| &service.ports);
        assert_eq!(ports.filter(|port| port.published == Some(1234)).count(), 1, "{}", project.name);
        let mut images = project.services.values().filter_map(|service| service.image.as_ref());
        assert!(images.all(|image| image == "registry:5000/small:1"), "{}", project.name);
    }
}
