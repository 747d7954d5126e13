//! Loads each compose file that is named, without the variables of the shell, and counts those that
//! load: `cargo run -p longshore-compose --example load -- */compose.yaml`.

use longshore_compose::{Input, load};

fn main() {
    let files: Vec<_> = std::env::args_os().skip(1).collect();
    let mut loaded = 0;
    for file in &files {
        let variables = [("HOME".to_owned(), "/home/user".to_owned())].into();
        match load(&Input { files: vec![file.into()], variables, ..Input::default() }) {
            Ok(_) => loaded += 1,
            Err(error) => println!("{error}"),
        }
    }
    println!("{loaded} of {} files load", files.len());
}
