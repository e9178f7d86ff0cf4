//! `coracle site`: the verbs of a hub, which sees and manages other clusters.

pub mod approval;
mod key;
mod kubeconfig;
mod list;
mod rollout;
mod show;
mod token;
pub mod wait;

use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;

#[derive(Debug, clap::Args)]
pub struct SiteArgs {
    #[command(subcommand)]
    verb: SiteVerb,
}

#[derive(Debug, clap::Subcommand)]
enum SiteVerb {
    /// List the sites, the worst first.
    #[command(visible_alias = "ls")]
    List(list::ListArgs),
    /// Show one site, with the problems that it reports.
    Show(show::ShowArgs),
    /// Watch and steer the waves in which sites get releases.
    #[command(subcommand)]
    Rollout(rollout::Verb),
    /// Manage the tokens with which sites ask for approval.
    #[command(subcommand)]
    Token(token::Verb),
    /// Show or replace the key by which sites know this hub.
    #[command(subcommand)]
    Key(key::Verb),
    #[command(flatten)]
    Approval(approval::Verb),
    /// Print a kubeconfig that reaches a site through the hub, with your own credentials.
    Kubeconfig(kubeconfig::KubeconfigArgs),
}

pub async fn run(args: SiteArgs, client: ClientArgs) -> Outcome {
    match args.verb {
        SiteVerb::List(args) => list::run(args, client).await,
        SiteVerb::Kubeconfig(args) => kubeconfig::run(args, client).await,
        SiteVerb::Rollout(verb) => rollout::run(verb, client).await,
        SiteVerb::Show(args) => show::run(args, client).await,
        SiteVerb::Token(verb) => token::run(verb, client).await,
        SiteVerb::Key(verb) => key::run(verb, client).await,
        SiteVerb::Approval(verb) => approval::run(verb, client).await,
    }
}
