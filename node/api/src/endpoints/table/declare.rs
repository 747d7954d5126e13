//! The macro that declares endpoints. It needs the names of `endpoints::prelude`.

/// Makes the traits of a subject, the methods of `Client`, and the rows of the table.
///
/// ```text
/// /// Secrets that services use.
/// trait SecretService, tag "projects" {
///     /// Sets a secret.
///     PUT "/v1/secrets/{secret}", ADMIN;
///     fn set_secret(secret: Path, new: Json<NewSecret>) -> Json<SecretView>;
/// }
/// ```
///
/// Arguments are those of [`input`](super::input), and replies those of [`output`](super::output).
/// [`Options`](super::Options) may follow the permission. `, own_client(NAME)` after the reply
/// makes the client's method a private one of that name, for a public one that is written by hand.
///
/// Other endpoints go into a block `handlers`, each with a handler of axum and its description in
/// the syntax of `utoipa::path`. A block `methods` adds what those call to the trait.
///
/// Declared methods have a default body, so that a new one breaks no implementation outside this
/// workspace. A new method in `methods` needs one too.
macro_rules! endpoints {
    ($(
        $(#[$about:meta])*
        trait $service:ident, tag $tag:literal {$(
            $(#[doc = $doc:literal])+
            $method:ident $path:literal, $need:expr $(, $option:ident = $value:expr)*;
            fn $name:ident($($arg:ident: $kind:ident $(<$ty:ty>)?),*) -> $form:ident<$reply:ty>
                $(, own_client($private:ident))?;
        )*}
        $(handlers {$(
            $(#[doc = $own_doc:literal])+
            $own_method:ident $own_path:literal, $own_need:expr $(, $own_option:ident = $own_value:expr)*
                => $handler:ident { $($described:tt)* }
        )*}
        methods { $($called:tt)* })?
    )*) => {
        $(
            $(#[$about])*
            #[async_trait::async_trait]
            pub trait $service: Send + Sync + 'static {
                $(
                    $(#[doc = $doc])+
                    async fn $name(&self, $($arg: table::owned!($kind $($ty)?)),*)
                        -> Result<table::served!($form $reply), ApiError>
                    {
                        $(let _ = $arg;)*
                        Err(table::not_implemented(stringify!($name)))
                    }
                )*
                $($($called)*)?
            }

            impl Client {$(
                table::client_method! {
                    [$($private)?] $(#[doc = $doc])+ $name
                    (&self, $($arg: &table::borrowed!($kind $($ty)?)),*)
                        -> Result<table::received!($form $reply), ClientError>
                    {
                        let call = input::Outgoing::new(Method::$method, $path);
                        $(let call = input::$kind::write(call, $arg);)*
                        output::$form::receive(self, call).await
                    }
                }
            )*}
        )*

        pub(super) mod services {
            $(pub use super::$service;)*
        }

        /// The traits of one subject.
        pub trait AllServices: $($service +)* {}

        impl<T: $($service +)*> AllServices for T {}

        pub(super) const ENDPOINTS: &[Endpoint] = &[$(
            $(Endpoint {
                method: Method::$method,
                path: $path,
                need: $need,
                options: endpoints!(@options $name, $tag $(, $option = $value)*),
                doc: &[$($doc),+],
                handler: table::Handler::Generated(|api, mut _call| Box::pin(async move {
                    $(let $arg = input::$kind::read(&mut _call)?;)*
                    let api = FleetAccess { known_values: api.known_values$(.given(&$arg))*, ..api };
                    Ok(output::$form::send(api.service.$name($($arg),*).await?, &api))
                })),
                describe: |it| {
                    $($(input::$kind::describe::<$ty>(it);)?)*
                    output::$form::describe::<$reply>(it);
                },
            },)*
            $($(Endpoint {
                method: Method::$own_method,
                path: $own_path,
                need: $own_need,
                options: endpoints!(@options $handler, $tag $(, $own_option = $own_value)*),
                doc: &[$($own_doc),+],
                handler: table::Handler::Own(|method| axum::routing::on(method, $handler)),
                describe: |it| {
                    #[utoipa::path(get, path = "/", $($described)*)]
                    #[allow(dead_code, reason = "it only carries the attribute")]
                    fn described() {}
                    #[derive(utoipa::OpenApi)]
                    #[openapi(paths(described))]
                    struct Document;
                    it.copy(<Document as utoipa::OpenApi>::openapi());
                },
            },)*)?
        )*];
    };
    (@options $name:ident, $tag:literal $(, $option:ident = $value:expr)*) => {
        table::Options {
            $($option: $value,)*
            ..table::Options { id: stringify!($name), tag: $tag, body: BodyKind::Whole }
        }
    };
}

macro_rules! client_method {
    ([] $(#[$doc:meta])+ $name:ident $($rest:tt)*) => { $(#[$doc])+ pub async fn $name $($rest)* };
    ([$private:ident] $(#[$doc:meta])+ $name:ident $($rest:tt)*) => { async fn $private $($rest)* };
}

/// An argument as the service gets it.
macro_rules! owned {
    (Path) => {
        String
    };
    ($kind:ident $ty:ty) => {
        $ty
    };
}

/// An argument as the client takes it.
macro_rules! borrowed {
    (Path) => {
        str
    };
    ($kind:ident $ty:ty) => {
        $ty
    };
}

/// A reply as the service returns it.
macro_rules! served {
    (Vec $ty:ty) => { Vec<$ty> };
    (Watch $ty:ty) => { ApiStream<$ty> };
    ($form:ident $ty:ty) => { $ty };
}

/// A reply as the client returns it.
macro_rules! received {
    (Watch $ty:ty) => { Watch<$ty> };
    ($form:ident $ty:ty) => { table::served!($form $ty) };
}

pub(crate) use {borrowed, client_method, endpoints, owned, received, served};
