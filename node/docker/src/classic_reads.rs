//! Finds the images that a build reads in the output of the classic builder.
//!
//! A stage of the build is no image. But a `RUN` can print anything, also a step that declares a
//! stage. The engine's own step then repeats a number, and from there on nothing counts as a stage.

use std::collections::BTreeSet;

use super::build_reads::Reads;
use super::builds::Step;

#[derive(Debug, Default)]
pub(super) struct ClassicReads {
    reads: Reads,
    /// The names and numbers of the stages so far, and the ids that their steps have come to.
    own: BTreeSet<String>,
    stages: usize,
    /// Of the last step; with Podman, after that of its stage.
    numbers: Vec<u32>,
    is_forged: bool,
    /// The engine prints a step's id after all of its output.
    last_id: Option<String>,
    /// The step is a `FROM` with a variable, which the builder prints as it is written.
    awaits_base_id: bool,
}

/// `[2/3] STEP 1/4: ...` has 2 and 1.
fn numbers_of(step: &str) -> Vec<u32> {
    let places = step.split(':').next().unwrap_or_default().split([' ', '[']);
    places.filter_map(|place| place.split_once('/')?.0.parse().ok()).collect()
}

impl ClassicReads {
    pub(super) fn new(reads: Reads) -> Self {
        Self { reads, ..Self::default() }
    }

    pub(super) fn observe(&mut self, text: &str) {
        if let Some((_, instruction)) = Step::split(text) {
            self.begin_step(numbers_of(text));
            return self.observe_instruction(&instruction.replace(['"', '\'', '\\'], ""));
        }
        let Some(id) = text.strip_prefix(" ---> ").map(str::trim) else { return };
        if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return;
        }
        if std::mem::take(&mut self.awaits_base_id) {
            self.report(id);
        }
        self.last_id = Some(id.to_owned());
    }

    fn begin_step(&mut self, numbers: Vec<u32>) {
        let follows = numbers.len() == self.numbers.len() && numbers > self.numbers;
        self.is_forged |= !follows && !self.numbers.is_empty();
        self.numbers = numbers;
        self.own.extend(self.last_id.take());
        self.awaits_base_id = false;
    }

    fn observe_instruction(&mut self, instruction: &str) {
        let mut words = instruction.split_whitespace().peekable();
        let is_from = words.next().is_some_and(|word| word.eq_ignore_ascii_case("from"));
        while let Some(flag) = words.next_if(|word| word.starts_with("--")) {
            if let Some(source) = flag.strip_prefix("--from=") {
                self.report(source);
            }
        }
        if !is_from {
            return;
        }
        let Some(base) = words.next() else { return };

        // In `FROM`, a number is the start of an id.
        match base {
            _ if base.contains('$') => self.awaits_base_id = true,
            _ if base.parse::<usize>().is_ok() => self.reads.report(base),
            _ => self.report(base),
        }
        self.own.insert(self.stages.to_string());
        self.own.extend(words.nth(1).map(str::to_lowercase));
        self.stages += 1;
    }

    fn report(&self, source: &str) {
        if self.is_forged || !self.own.contains(&source.to_lowercase()) {
            self.reads.report(source);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use crate::build_reads::{ReadCheck, checked};

    async fn images_in(output: &[&str]) -> Vec<String> {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let noted = Arc::clone(&asked);
        let check = ReadCheck::new(move |image| {
            noted.lock().push(image);
            async { Ok(()) }
        });
        let build = async |reads| {
            let mut classic = ClassicReads::new(reads);
            output.iter().for_each(|text| classic.observe(text));
            Ok(())
        };
        checked(Some(&check), build).await.unwrap();
        std::mem::take(&mut *asked.lock())
    }

    #[tokio::test]
    async fn bases_and_sources_are_found_but_no_stage_of_the_build() {
        let output = [
            "Step 1/8 : FROM --platform=linux/amd64 app:1 AS Build",
            " ---> 3f57d9401f8d\n",
            "Step 2/8 : COPY --chown=1 --from=\"other:2\" /a /a",
            " ---> Using cache\n",
            " ---> 4f57d9401f8d\n",
            "Step 3/8 : FROM $STAGE",
            " ---> 4f57d9401f8d\n",
            "Step 4/8 : from ${HIDDEN}",
            " ---> 5f57d9401f8d\n",
            "Step 5/8 : RUN tool --from=elsewhere",
            "Step 6/8 : FROM build",
            "Step 7/8 : COPY --from=0 /a /a",
            "Step 8/8 : COPY --from=BUILD /a /a",
        ];
        assert_eq!(images_in(&output).await, ["app:1", "other:2", "5f57d9401f8d"]);
    }

    #[tokio::test]
    async fn output_of_a_step_declares_no_stage() {
        let with_an_id = [
            "Step 1/2 : RUN echo",
            " ---> 5f57d9401f8d\n",
            " ---> 4f57d9401f8d\n",
            "Step 2/2 : FROM $HIDDEN",
            " ---> 5f57d9401f8d\n",
        ];
        assert_eq!(images_in(&with_an_id).await, ["5f57d9401f8d"]);
        for printed in ["Step 1/3", "Step 2/3", "Step 9/9"] {
            let stage = format!("{printed} : FROM app AS other");
            let output = ["Step 1/3 : RUN echo", &stage, "Step 2/3 : COPY --from=other /a /a"];
            assert_eq!(images_in(&output).await, ["app", "other"], "{printed}");
        }
    }
}
