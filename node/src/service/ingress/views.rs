//! Names and certificates as users see them, and what `health` says about them.

use longshore_api::types::*;
use longshore_core::Runtime;
use longshore_model::ingress::{Certificate, Ingress, Route, Source, Tls};
use longshore_model::projects::Project;

use crate::containers::projects::RoutedName;
use crate::service::NodeApi;
use crate::service::health::problems::{Code, Problem};

const NO_AUTHORITY: &str =
    "no authority is set; run `longshore ingress set --acme letsencrypt --accept-terms`";
const NOT_RENEWED: &str = "a user has added it; replace it with `longshore ingress cert add`";

pub(super) fn certificate_view(it: &Certificate) -> SiteCertificateView {
    SiteCertificateView {
        names: it.names.clone(),
        issuer: it.issuer.clone(),
        expires_at_ms: it.not_after_ms,
        id: it.hash.clone(),
    }
}

fn domain_view(ingress: &Ingress, name: String, routed: RoutedName, now_ms: u64) -> DomainView {
    let (certificate, wants_one) = (ingress.certificate_for(&name, now_ms), routed.tls != Tls::Off);
    let tls = match certificate {
        _ if !wants_one => "off",
        None => "missing",
        Some(it) if now_ms >= it.not_after_ms => "expired",
        Some(it) if it.expires_soon(now_ms) => "expires",
        Some(_) => "valid",
    };
    let error = match ingress.source_for(&name, now_ms) {
        None => Some(NO_AUTHORITY.to_owned()),
        Some(Source::Own) => (tls != "valid").then(|| NOT_RENEWED.to_owned()),
        Some(_) => ingress.issuances.get(&name).and_then(|it| it.error.clone()),
    };
    DomainView {
        url: ingress.settings.url_of(&Route { domain: name.clone(), tls: routed.tls, ..Route::default() }),
        paused: ingress.paused.contains_key(&routed.project),
        tls: tls.to_owned(),
        certificate: certificate.map(certificate_view),
        error: error.filter(|_| wants_one),
        next_attempt_at_ms: ingress.due_ms(&name, now_ms).filter(|_| wants_one),
        name,
        project: routed.project,
        services: routed.services.into_iter().collect(),
        ..DomainView::default()
    }
}

/// A first order that is under way is none.
fn problem_of(view: &DomainView) -> Option<Code> {
    match (view.tls.as_str(), &view.error) {
        ("expires", _) => Some(Code::CertificateExpires),
        ("expired", _) | ("missing", Some(_)) => Some(Code::CertificateMissing),
        _ => None,
    }
}

fn sentence(code: Code, views: &[DomainView]) -> Option<(String, Vec<&DomainView>)> {
    let meant = Vec::from_iter(views.iter().filter(|it| problem_of(it) == Some(code)));
    let (name, more) = (
        &meant.first()?.name,
        if meant.len() > 1 { format!(" (and {} more)", meant.len() - 1) } else { String::new() },
    );
    let what = if code == Code::CertificateMissing {
        format!("{name}{more} has no valid certificate")
    } else {
        format!("the certificate of {name}{more} expires soon")
    };
    Some((what, meant))
}

impl NodeApi {
    /// By name, without their requests.
    pub(super) fn domain_views(&self, is_meant: impl Fn(&str, &RoutedName) -> bool) -> Vec<DomainView> {
        let (names, now_ms) = (self.work.projects.hosting().routed_names(), Runtime::unix_time_ms());
        let meant = Vec::from_iter(names.iter().filter(|(name, it)| is_meant(name, it)));
        self.ingress(|ingress| {
            meant
                .into_iter()
                .map(|(name, it)| domain_view(ingress, name.clone(), it.clone(), now_ms))
                .collect()
        })
    }

    pub(super) fn settings_view(&self) -> IngressSettingsView {
        let (settings, holder) = self.ingress(|it| (it.settings.clone(), it.holder));
        IngressSettingsView {
            acme: settings.authority.map(|it| it.directory),
            trust: settings.trusted,
            ports: settings.ports.into(),
            float: settings.float.map(|it| it.to_string()),
            holder: holder.map(|node| self.node_name(node)),
        }
    }

    pub(in crate::service) fn certificate_problems(&self) -> Vec<Problem> {
        let now_ms = Runtime::unix_time_ms();
        let is_fine = |it: &Certificate| now_ms < it.not_after_ms && !it.expires_soon(now_ms);
        let has_one = |name: &str| self.ingress(|it| it.certificate_for(name, now_ms).is_some_and(is_fine));
        let views = self.domain_views(|name, it| it.tls != Tls::Off && !has_one(name));
        let problem = |code| {
            sentence(code, &views).map(|(what, meant)| {
                Problem::new(code, what, "`longshore ingress ls` says why")
                    .about(meant.iter().map(|it| &it.name))
            })
        };
        [Code::CertificateMissing, Code::CertificateExpires].into_iter().filter_map(problem).collect()
    }

    /// The warnings of `up` and `ls` for a project with routes.
    pub(in crate::service) fn ingress_remarks(&self, project: &Project) -> Vec<String> {
        let (name, views) = (&project.name, self.domain_views(|_, it| it.project == project.name.as_str()));
        let missing = sentence(Code::CertificateMissing, &views).map(|(what, meant)| {
            format!("{what}: {}", meant[0].error.as_deref().unwrap_or("it has expired"))
        });
        let paused = views
            .iter()
            .any(|it| it.paused)
            .then(|| format!("its names are paused; run `longshore ingress resume {name}`"));
        let idle = project.canaries.iter().filter(|(_, it)| it.idle_steps > 0);
        let idle = idle.map(|(service, it)| {
            format!("the canary of {service} has passed {} of its steps without a request", it.idle_steps)
        });
        missing.into_iter().chain(paused).chain(idle).collect()
    }
}
