//! The block with which `status` and `health` begin while a host is away.

use super::args::Format;
use super::cli_context::CliContext;
use super::output::one_line;
use longshore_api::types::Incident;

/// JSON keeps all problems apart. So does the text if the node is too old to know incidents.
pub(super) async fn find(cli: &CliContext<'_>, format: Format) -> Option<Incident> {
    match format {
        Format::Json => None,
        Format::Table => cli.client.incident().await.ok()?.incident,
    }
}

pub(super) fn render(incident: &Incident) -> String {
    let mut text = format!("incident: {}\n  {}\n", one_line(&incident.summary), one_line(&incident.remedy));
    for project in &incident.projects {
        let what = one_line(&format!("{}: {}", project.name, project.what));
        text += &format!("  {what}\n    {}\n", one_line(&project.command));
    }
    if !incident.codes.is_empty() {
        text += &format!("  It explains: {}\n", one_line(&incident.codes.join(", ")));
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use longshore_api::types::IncidentProject;

    use super::*;

    #[test]
    fn each_command_has_a_line_of_its_own() {
        let mut incident = Incident::default();
        incident.summary = "ash does not respond".into();
        incident.remedy = "Bring ash back.".into();
        incident.projects =
            vec![IncidentProject::new("shop".into(), "it waits".into(), "longshore ls shop".into())];
        incident.codes = vec!["nodes-away".into(), "volume-away".into()];
        assert_eq!(
            render(&incident),
            "incident: ash does not respond\n  Bring ash back.\n  shop: it waits\n    longshore ls shop\n  \
             It explains: nodes-away, volume-away\n\n"
        );
    }
}
