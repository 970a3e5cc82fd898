//! The flags of `weir serve` that add APIs and listeners.

use super::member::Addresses;
use crate::args;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use weir_security::settings::{Api, Listener, Mechanism, Protocol, ProtocolRow};

#[derive(Args, Clone)]
pub(super) struct Flags {
    /// Further APIs at the address of --listen, separated by commas: pubsub, rocketmq. With
    /// rocketmq, that address also accepts TLS.
    #[arg(long, value_delimiter = ',', value_parser = api)]
    apis: Vec<Api>,
    #[command(flatten)]
    pub(super) ports: PortFlags,
    /// Origin of web pages that may use --http-port, such as `http://localhost:3000`. Can be
    /// repeated.
    #[arg(long, value_name = "ORIGIN", requires = "http-port")]
    cors_origin: Vec<String>,
}

/// The port of the first broker for each protocol whose flag is given.
#[derive(Clone)]
pub(super) struct PortFlags(pub(super) Vec<(Protocol, u16)>);

fn port_flag(ProtocolRow { name, clients, flag, port, .. }: ProtocolRow) -> Arg {
    let mut arg = Arg::new(flag).long(flag).value_name("PORT");
    let mut usual = format!("such as {port}");
    if flag == name {
        // clap takes only static texts
        arg = arg.num_args(0..=1).default_missing_value(&*port.to_string().leak());
        usual = format!("{port} unless a value is given");
    }
    arg.value_parser(args::number::<u16>(0..=65_535)).help(format!(
        "Port at which the first broker serves {clients}, {usual}. The port of each further \
         broker is higher by ten. With 0, free ports are chosen"
    ))
}

impl Args for PortFlags {
    fn augment_args(command: Command) -> Command {
        command.args(Protocol::optional().map(|protocol| port_flag(protocol.row())))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for PortFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |of: Protocol| Some((of, *matches.get_one::<u16>(of.row().flag)?));
        Ok(Self(Protocol::optional().filter_map(given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|given| *self = given)
    }
}

fn api(name: &str) -> Result<Api, String> {
    let found = Api::ALL.into_iter().find(|api| api.name() == name);
    found.ok_or_else(|| "unknown API; use weir, pubsub or rocketmq".to_owned())
}

impl Flags {
    pub(super) fn are_set(&self) -> bool {
        !self.apis.is_empty() || !self.ports.0.is_empty()
    }

    /// Returns true if some clients of an API use TLS by default.
    pub(super) fn need_tls(&self) -> bool {
        self.apis.contains(&Api::Rocketmq)
    }

    /// Adds the APIs to the first listener, and further listeners with the same security. With
    /// `adds_basic`, the listeners for HTTP and AMQP also accept passwords as they are: their
    /// clients cannot use SCRAM.
    pub(super) fn apply(
        &self,
        listeners: &mut Vec<Listener>,
        list: &[Addresses],
        adds_basic: bool,
    ) {
        let main = &mut listeners[0];
        if !self.apis.is_empty() {
            let is_wanted = |api: &Api| main.serves(*api) || self.apis.contains(api);
            main.apis = Api::ALL.into_iter().filter(is_wanted).collect();
        }
        let main = main.clone();
        for &(protocol, port) in &self.ports.0 {
            let port_of = |at: &Addresses| Some((at.name.clone(), at.of(protocol)?.port()));
            let mut listener = Listener {
                name: protocol.row().name.to_owned(),
                protocol,
                apis: Vec::new(),
                auto_create_topics: protocol == Protocol::Kafka,
                port: Some(port),
                ports: list.iter().filter_map(port_of).collect(),
                ..main.clone()
            };
            if protocol == Protocol::Http {
                listener.cors.origins.clone_from(&self.cors_origin);
            }
            if matches!(protocol, Protocol::Http | Protocol::Amqp) {
                listener.authentication.extend(adds_basic.then_some(Mechanism::Plain));
            }
            listeners.push(listener);
        }
    }
}
