//! The Kubernetes operator. It runs each node in a pod, and restarts, replaces and scales the pods without losing data.
//!
//! | file | purpose |
//! |---|---|
//! | `resource.rs` | defines the custom resource `RingholdCluster` |
//! | `next.rs` | chooses the next step from the observed state |
//! | `reconcile.rs` | observes the cluster and executes the step |
//! | `objects.rs` | builds pods, services and configurations |
//! | `program.rs` | deploys the source file |
//! | `gateway.rs` | runs the HTTP gateway |
//! | `certificates.rs` | issues and renews certificates |
//! | `command.rs` | controls nodes through the `ringhold` command |

mod certificates;
mod command;
mod gateway;
mod merge;
mod next;
mod objects;
mod program;
mod reconcile;
mod resource;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Parser, Subcommand};
use futures_util::StreamExt;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::runtime::Controller;
use kube::runtime::watcher::Config;
use kube::{Api, Client, CustomResourceExt};
use tracing_subscriber::EnvFilter;

use reconcile::Context;
use resource::RingholdCluster;

/// Runs Ringhold clusters on Kubernetes.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// The `ringhold` program, from the nodes' release or the next one
    #[arg(long, default_value = "ringhold")]
    ringhold: PathBuf,

    /// Manage only the clusters of this namespace [default: all]
    #[arg(long)]
    namespace: Option<String>,

    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Print the definition of the resource `RingholdCluster`
    Crd,
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Some(Command::Crd) = cli.command {
        println!("{}", serde_json::to_string_pretty(&RingholdCluster::crd()).expect("a definition is JSON"));
        return ExitCode::SUCCESS;
    }
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_env_filter(filter).init();
    let client = match Client::try_default().await {
        Ok(client) => client,
        Err(why) => {
            eprintln!("error: cannot find a Kubernetes cluster: {why}. Run this in a pod, or set KUBECONFIG");
            return ExitCode::FAILURE;
        }
    };
    let all = |client: &Client| match &cli.namespace {
        Some(namespace) => (Api::namespaced(client.clone(), namespace), Api::namespaced(client.clone(), namespace)),
        None => (Api::all(client.clone()), Api::all(client.clone())),
    };
    let (clusters, sets): (Api<RingholdCluster>, Api<StatefulSet>) = all(&client);
    let context = Context { client, ringhold: command::Ringhold { program: cli.ringhold } };
    let controller = Controller::new(clusters, Config::default())
        .owns(sets, Config::default().labels("app.kubernetes.io/name=ringhold"))
        .shutdown_on_signal();
    tracing::info!("started");
    let rounds = controller.run(reconcile::reconcile, reconcile::after_error, Arc::new(context));
    rounds
        .for_each(async |round| {
            if let Err(why) = round {
                tracing::debug!("{why}")
            }
        })
        .await;
    ExitCode::SUCCESS
}
