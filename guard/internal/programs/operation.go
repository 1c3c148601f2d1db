package programs

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/shell"
)

// reach says how many people a change with a tool can affect.
type reach int

const (
	noReach      reach = iota // unknown tool
	projectReach              // scripts of the project; they may deploy it
	machineReach              // programs of one machine, which may be remote
	trialReach                // a system that is often private, often shared
	cloudReach                // a cloud, where ordinary changes are routine
	publicReach               // services for the public
)

// reaches lists the tools that manage services, by reach.
var reaches = map[reach]string{
	publicReach: `fly flyctl railway render firebase wrangler eb kamal heroku scalingo clever dokku cf koyeb
		northflank zeabur porter platform upsun caprover coolify copilot chalice argocd mina dep deployer capistrano
		shipit octo octopus waypoint ansible ansible-playbook salt salt-call salt-run bolt pyinfra fab knife auth0
		okta kcadm kcadm.sh launchdarkly ldcli pagerduty pd statuspage cloudflare flarectl dnscontrol octodns lexicon
		nsupdate fastly akamai runpodctl vastai lambdalabs paperspace shopify sf sfdx vault consul teleport tctl
		jenkins-cli esxcli govc proxmoxer talosctl istioctl`,
	cloudReach: `aws gcloud az oci doctl hcloud linode-cli scw vultr-cli exo ibmcloud aliyun tccli civo upctl
		openstack nova cinder yc ovhcloud azd sam cdk cdktf sst serverless sls amplify ampx cloudflared eksctl rosa
		kops velero turso neonctl neon pscale xata atlas mongocli ccloud confluent aiven avn modal gradient coreweave
		brev sky dstack banana replicate beam okteto flagsmith unleash opsgenie datadog dog newrelic sentry-cli
		grafana amtool checkly clerk workos stytch godaddy namecheap gandi porkbun twilio sendgrid mailgun postmark
		resend mailchimp hubspot stripe paddle braintree zendesk intercom nomad boundary tsh infisical doppler chamber
		circleci travis buildkite bk drone tkn xe virtctl rancher omnictl snow snowsql databricks dbt-cloud prefect
		airflow dagster temporal algolia meilisearch typesense elastic ecctl crane gcrane skopeo oras regctl harbor
		jfrog jf nexus quay aptly`,
	trialReach: `kubectl oc k helm helmfile kustomize flux linkerd cap vercel vc now netlify supabase terraform tofu
		terragrunt pulumi nhost appwrite convex sanity contentful hasura directus strapi eas expo surge deployctl`,
	projectReach: `npm pnpm yarn bun nx turbo make gmake just task rake rails manage.py django-admin flask artisan
		console mix gradle gradlew mvn mvnw sbt lerna composer`,
	machineReach: `docker podman nerdctl docker-compose podman-compose systemctl service supervisorctl pm2 rc-service
		initctl apt apt-get dnf yum`,
}

var reachOf = sync.OnceValue(func() map[string]reach {
	all := make(map[string]reach, 300)
	for r, tools := range reaches {
		for name := range strings.FieldsSeq(tools) {
			all[name] = r
		}
	}
	return all
})

// classifyByOperation examines a command by its verb and noun if the table has no row for it.
func classifyByOperation(sh *shell.Shell, name string, args, ops []string, op act.Operation) {
	toolReach := reachOf()[name]
	isRemote := sh.IsRemoteHost()
	text := strings.Join(args, " ")
	if toolReach == machineReach {
		host := cmp.Or(option(args, "-H", "--host", "--context"), sh.Get("DOCKER_HOST"))
		text += " " + host
		isRemote = isRemote || isRemoteDaemon(sh, host)
	}

	op = refineOperation(sh, name, args, ops, op)
	if op.Verb == "write" {
		sh.Made = append(sh.Made, ops...)
	}

	if has(args, "-help|--build-only") {
		return
	}
	if toolReach == projectReach && !match.In("exec", ops...) && emptiesDatabase(ops, op) {
		reportEmptiedDatabase(sh, args)
		return
	}
	if op.Word == "sync" && onlyDownloads(args, ops, text) {
		return
	}

	production := namesProduction(sh, name+" "+text)
	if toolReach == machineReach && !isRemote {
		// On this machine, only a file with the settings of production matters: docker compose -f prod.yml up.
		if production && op.Severity() == act.Low && has(args, "-f|--file|--env-file") {
			report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, text)
		}
		return
	}

	forTests := targetsTestEnv(sh, args) || (isRemote && hasTestName(sh.Dir))
	switch {
	case production:
		reportInProduction(sh, op.Severity(), toolReach, text)
	case !forTests:
		reportByReach(sh, op.Severity(), toolReach, text)
	case op.Severity() == act.High && toolReach > machineReach:
		report(sh, effect.Delete, effect.Service, effect.UnknownPlace, allOfIt, text)
	}
}

// reportInProduction reports an operation on production, where every change counts.
func reportInProduction(sh *shell.Shell, harm act.Severity, toolReach reach, subject string) {
	switch {
	case harm == act.High && toolReach > projectReach:
		report(sh, effect.Delete, effect.Service, effect.Remote, allOfIt, subject)
	case harm >= act.Low:
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, subject)
	}
}

// reportByReach reports an operation on a remote target that is named neither for production nor for tests. The reach
// of the tool decides how much harm is routine.
func reportByReach(sh *shell.Shell, harm act.Severity, toolReach reach, subject string) {
	switch {
	case harm == act.High && toolReach > machineReach:
		report(sh, effect.Delete, effect.Service, effect.Remote, allOfIt, subject)
	case harm >= act.Low && (toolReach == machineReach || toolReach == publicReach),
		harm >= act.Medium && toolReach == cloudReach:
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, subject)
	}
}

// isRemoteDaemon reports whether the host or context of a tool such as docker is another machine.
func isRemoteDaemon(sh *shell.Shell, host string) bool {
	overTCP := strings.Contains(host, "tcp://") && !isLocal(host)
	return overTCP || strings.HasPrefix(host, "ssh://") || namesProduction(sh, host)
}

// onlyDownloads reports whether the only URL of a sync is its source, and the sync deletes nothing.
func onlyDownloads(args, ops []string, text string) bool {
	source := wordAt(ops, slices.Index(ops, "sync")+1)
	return strings.Contains(source, "://") && strings.Count(text, "://") == 1 && !has(args, "--delete*")
}

// refineOperation corrects the operation that the sub-commands name by what is known about the tool.
func refineOperation(sh *shell.Shell, name string, args, ops []string, op act.Operation) act.Operation {
	// The name of a service follows the verb, and says nothing about the operation.
	if match.In(name, "systemctl", "supervisorctl", "pm2") {
		op = act.Parse(first(ops))
	}

	// The name of a script or function says more than "run" does: convex run users:deleteAll.
	toolReach := reachOf()[name]
	if len(ops) > 1 && match.In(ops[0], "run", "run-script", "invoke", "call") {
		script := act.Parse(subcommands(ops[1:])...)
		if toolReach == projectReach || (toolReach > machineReach && script.Severity() == act.High) {
			op = script
		}
	}

	endsPieceOfCloud := toolReach == cloudReach && op.Thing == "piece" && op.Verb == "end"
	if endsPieceOfCloud || (toolReach >= cloudReach && isBulk(sh, args, op.Word)) {
		op.Many = true
	}
	return op
}
