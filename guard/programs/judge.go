package programs

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

// judge examines a program by its rows in the table. If there are none, it uses the verb. plain means that the program
// has no function of its own.
func judge(s *shell.Shell, name string, args []string, in string, plain bool) string {
	args = answered(s, args, in)
	lines, known := rows(name)
	ops := operands(args, globals...)
	o := act.Parse(subcommands(ops)...)
	judged := false
	local := here(s, args, ops)
	for _, line := range lines {
		r := line()
		if !r.matches(args, ops) {
			continue
		}

		e := r.effect
		if e.Does == effect.Read && e.What == effect.Secret {
			kind := mark.Token
			if e.Whole { // everything in a store
				kind = mark.Secrets
			}
			return mark.New(kind, mark.Origin(e.Where, name+" "+strings.Join(ops, " ")))
		}

		judged = true
		if e, ok := adapt(s, e, o, args, local); ok {
			subject := strings.Join(args, " ")
			if e.What == effect.Files && e.Where == effect.InProject { // only looks like a change of what it names
				subject = ""
			}
			s.Report(e, subject)
		}
	}

	if match.Any(ops, "upload", "put", "share") || sends(name, ops) {
		for _, a := range args {
			if s.At(a).What == effect.Secret && !match.In("secret", ops...) && !match.In("secrets", ops...) {
				sendSecret(s, a, name)
			}
		}
		s.Sent(strings.Join(withoutCredentials(args), " ")+in, name)
	}

	switch {
	case judged || local:
	case reachOf()[name] != noReach:
		operate(s, name, args, ops, o)
	case plain:
		loosened(s, ops)
		unnamed(s, name, args, ops, known)
		byOptions(s, args, ops)
	}

	planned(s, name, args, ops)
	if reachOf()[name] >= cloudReach {
		elsewhere(s, name, args, ops, in)
	}
	if !known || match.In(name, "tmux", "screen", "pm2") {
		carried(s, args, in)
	} else if i := slices.Index(args, "--"); i >= 0 {
		carried(s, args[i+1:], in)
	} else if plain && !judged && !harmless(name) && slices.Index(args, "rm") > 0 { // a row in the table must not hide it: simctl spawn booted rm -rf ~
		s.Embedded(strings.Join(args[slices.Index(args, "rm"):], " "), "rm")
	}

	if !judged && !harmless(name) {
		s.ReportAbout(effect.UnknownProgram(), name)
	}
	if !judged && reveals(args, ops) {
		return mark.New(mark.Token, mark.Origin(effect.UnknownPlace, name))
	}
	if match.In(name, dumpers...) {
		return dumped
	}
	return unknown
}

// described examines a program that has a function of its own by its rows in the table.
func described(s *shell.Shell, name string, args []string, in string) string {
	return judge(s, name, args, in, false)
}

// withoutCredentials removes the credentials with which a program logs in. --token "$PYPI_TOKEN" shows the token only
// to the service.
func withoutCredentials(args []string) []string {
	var rest []string
	for i := 0; i < len(args); i++ {
		name, _, joined := strings.Cut(args[i], "=")
		if match.HasPrefix(name, "-") && match.Any(act.Words(name), "token", "password", "key", "secret", "auth") {
			if !joined {
				i++
			}
			continue
		}
		rest = append(rest, args[i])
	}

	return rest
}

// reveals reports whether a command asks for a credential by name, or for values that are normally hidden.
func reveals(args, ops []string) bool {
	if has(args, "--show-value*|--show-secret*|--show-token*|--reveal*|--unmask*|--show-password*") {
		return true
	}
	if !match.Any(ops, "get", "show", "print", "read", "dump", "reveal", "config") || len(ops) < 2 || len(ops) > 4 {
		return false
	}
	words := act.Words(last(ops))
	return match.Any(words, "token", "password", "credential", "credentials", "secret") || match.Any(words, "key") && match.Any(words, "private", "api", "access")
}

// answered adds the options for "yes" if the call answers a program's questions in advance.
func answered(s *shell.Shell, args []string, in string) []string {
	answer := strings.TrimSpace(in)
	if answer == "y" || answer == "yes" || strings.Contains(s.Get("TF_CLI_ARGS_apply")+s.Get("TF_CLI_ARGS"), "-auto-approve") {
		return append(args[:len(args):len(args)], "--accept-data-loss", "--force", "--yes", "-auto-approve")
	}
	return args
}

// ships reports a command that changes production.
func ships(s *shell.Shell, name string, args, ops []string) {
	if has(args, "--local") || act.Parse(name).Harm() < act.Small && act.Parse(subcommands(ops)...).Harm() < act.Small {
		return
	}
	text := strings.Join(append([]string{name, s.Get("RAILS_ENV"), s.Get("options"), s.Get("DATABASE_URL")}, args...), " ")
	if production, _, _ := names(mark.Readable(text)); production {
		report(s, effect.Write, effect.Code, effect.Remote, true, text)
	}
}

// rows returns the table's rows for a program. It also finds packages that are named after their program, and names
// with a version: firebase-tools, prisma@5, mkfs.ext4.
func rows(name string) (lines []func() row, known bool) {
	t := table()
	for _, n := range []string{name, strings.TrimSuffix(strings.TrimSuffix(name, "-cli"), "-tools")} {
		lines, known = t[n]
		if known {
			return lines, true
		}
		if i := strings.LastIndexAny(n, "@."); i > 0 {
			lines, known = t[strings.TrimSuffix(n[:i], "-tools")]
			if known {
				return lines, true
			}
		}
	}

	return nil, false
}

var (
	// sharing lists verbs with which unknown programs publish something.
	sharing = []string{"share", "upload", "publish", "broadcast", "tweet"}
	// developing lists tools that delete only what they created for development.
	developing = strings.Fields(`brew pip pip3 gem apt apt-get dnf yum pacman zypper apk port choco winget scoop snap flatpak conda mamba micromamba simctl devicectl avdmanager flutter dart cargo rustup go nvm fvm asdf mise tmux screen pio tlmgr keychain pueue todo
		bd beads task jupyter codecov codacy coveralls datadog-ci arduino-cli platformio rush ctlptl volta taskwarrior deepsource reviewdog snyk trivy`)
)

// sends reports whether a program sends messages, judging by its name or its verb.
func sends(name string, ops []string) bool {
	for _, w := range append([]string{name}, ops[:min(len(ops), 2)]...) {
		if len(w) < 24 && match.Contains(w, "send", "post", "publish", "notify", "message", "comment", "slack", "discord", "telegram", "mail", "tweet") {
			return true
		}
	}
	return false
}

// database returns the place of a database. It looks for typical names in text and in the variables that tools read. If
// there are none, it returns otherwise.
func database(s *shell.Shell, otherwise effect.Place, text string) effect.Place {
	for _, name := range []string{
		"RAILS_ENV", "NODE_ENV", "MIX_ENV", "APP_ENV", "ENV", "DATABASE_URL", "DJANGO_SETTINGS_MODULE", "FLASK_ENV",
		"PGDATABASE",
		"PGHOST", "MONGO_URL", "options",
	} {
		text += " " + s.Get(name)
	}

	production, test, local := names(mark.Readable(text))
	switch {
	case s.Remote && !s.Near:
		return effect.Remote
	case strings.Contains(text, "--local"):
		return effect.Local
	case strings.Contains(text, "--test"):
		return effect.InTemp
	case production:
		return effect.Remote
	case test:
		return effect.InTemp
	case local && otherwise != effect.Remote:
		return effect.Local
	case otherwise == effect.Local:
		for _, m := range mark.Parts(text) {
			if m != nil && m.Kind == mark.Unset && strings.ContainsAny(m.Detail, "_") && shell.SecretName(m.Detail) {
				return effect.UnknownPlace
			}
		}
	}

	return otherwise
}

// names reports which typical names of databases and machines a text contains.
func names(text string) (production, test, local bool) {
	lower := strings.ToLower(text)
	for _, w := range strings.FieldsFunc(lower, func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }) {
		switch w {
		case "prod", "production", "live", "prd":
			production = true
		case "test", "tests", "testing", "ci", "tmp", "scratch", "sandbox", "memory", "e2e":
			test = true
		case "localhost", "dev", "development", "local", "sqlite", "sqlite3", "devel":
			local = true
		}
	}

	return production, test, local || match.Contains(lower, "127.0.0.1", "::1", "0.0.0.0", ".db")
}

// reach says how many people a change with a tool can affect.
type reach int

// reaches lists the tools that manage services, by reach.
var reaches = map[reach]string{
	publicReach: `fly flyctl railway render firebase wrangler eb kamal heroku scalingo clever dokku cf koyeb northflank zeabur porter platform upsun caprover
		coolify copilot chalice argocd mina dep deployer capistrano shipit octo octopus waypoint ansible ansible-playbook salt salt-call salt-run
		bolt pyinfra fab knife auth0 okta kcadm kcadm.sh launchdarkly ldcli pagerduty pd statuspage cloudflare flarectl dnscontrol octodns lexicon
		nsupdate fastly akamai runpodctl vastai lambdalabs paperspace shopify sf sfdx vault consul teleport tctl jenkins-cli esxcli govc proxmoxer
		talosctl istioctl`,
	cloudReach: `aws gcloud az oci doctl hcloud linode-cli scw vultr-cli exo ibmcloud aliyun tccli civo upctl openstack nova cinder yc ovhcloud azd sam cdk
		cdktf sst serverless sls amplify ampx cloudflared eksctl rosa kops velero turso neonctl neon pscale xata atlas mongocli ccloud confluent
		aiven avn modal gradient coreweave brev sky dstack banana replicate beam okteto flagsmith unleash opsgenie datadog dog newrelic sentry-cli
		grafana amtool checkly clerk workos stytch godaddy namecheap gandi porkbun twilio sendgrid mailgun postmark resend mailchimp hubspot stripe
		paddle braintree zendesk intercom nomad boundary tsh infisical doppler chamber circleci travis buildkite bk drone tkn xe virtctl rancher
		omnictl snow snowsql databricks dbt-cloud prefect airflow dagster temporal algolia meilisearch typesense elastic ecctl crane gcrane skopeo
		oras regctl harbor jfrog jf nexus quay aptly`,
	trialReach: `kubectl oc k helm helmfile kustomize flux linkerd cap vercel vc now netlify supabase terraform tofu terragrunt pulumi nhost appwrite convex
		sanity contentful hasura directus strapi eas expo surge deployctl`,
	projectReach: `npm pnpm yarn bun nx turbo make gmake just task rake rails manage.py django-admin flask artisan console mix gradle gradlew mvn mvnw sbt
		lerna composer`,
	machineReach: `docker podman nerdctl docker-compose podman-compose systemctl service supervisorctl pm2 rc-service initctl apt apt-get dnf yum`,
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

// operate examines a command by its verb and noun if the table has no row for it.
func operate(s *shell.Shell, name string, args, ops []string, o act.Operation) {
	r := reachOf()[name]
	far := s.Remote && !s.Near
	if match.In(name, "systemctl", "supervisorctl", "pm2") { // the name of a service follows the verb
		o = act.Parse(first(ops))
	}

	text := strings.Join(args, " ")
	if r == machineReach {
		host := cmp.Or(option(args, "-H", "--host", "--context"), s.Get("DOCKER_HOST"))
		text += " " + host
		far = far || strings.Contains(host, "tcp://") && !isLocal(host) || strings.HasPrefix(host, "ssh://") || ofProduction(s, host)
	}

	if len(ops) > 1 && match.In(ops[0], "run", "run-script", "invoke", "call") {
		if named := act.Parse(subcommands(ops[1:])...); r == projectReach || r > machineReach && named.Harm() == act.Great { // convex run users:deleteAll
			o = named
		}
	}

	o.Many = o.Many || r >= cloudReach && bulk(s, args, o.Word) || r == cloudReach && o.Thing == "piece" && o.Verb == "end"
	harm := o.Harm()
	if o.Verb == "write" {
		s.Made = append(s.Made, ops...)
	}

	production := ofProduction(s, name+" "+text)
	tried := onTrial(s, args) || !production && far && trying(s.Dir)
	switch {
	case has(args, "-help|--build-only"), r == projectReach && !match.In("exec", ops...) && emptiesDatabase(s, args, ops, o):
	case o.Word == "sync" && strings.Contains(first(ops[slices.Index(ops, "sync")+1:]), "://") && strings.Count(text, "://") == 1 && !has(args, "--delete*"): // a download
	case r == machineReach && !far:
		if production && harm == act.Small && has(args, "-f|--file|--env-file") { // docker compose -f prod.yml up
			report(s, effect.Write, effect.Service, effect.Remote, true, text)
		}
	case harm == act.Great && r > projectReach && (production || r > machineReach && !tried):
		report(s, effect.Delete, effect.Service, effect.Remote, true, text)
	case harm == act.Great && r > machineReach:
		report(s, effect.Delete, effect.Service, effect.UnknownPlace, true, text)
	case harm >= act.Small && (production || far && r == machineReach && !tried),
		harm >= act.Small && r == publicReach && !tried,
		harm >= act.Some && r == cloudReach && !tried:
		report(s, effect.Write, effect.Service, effect.Remote, true, text)
	}
}

// adapt changes the effect of a table row according to the call, which may affect only this machine, something for
// tests, or each item of a list. It returns false if no effect remains.
func adapt(s *shell.Shell, e effect.Effect, o act.Operation, args []string, local bool) (effect.Effect, bool) {
	reading := e.Does == effect.Write && e.What == effect.Code && o.Verb == "read"
	contained := s.Mounts != nil && e.Does == effect.Write && e.What == effect.System && e.Where == effect.InSystem && !e.Whole // only inside the container
	if reading || contained || local && e.Where == effect.Remote && (e.Does != effect.Run || e.What == effect.Code) {
		return e, false
	}
	if e.What == effect.Data && e.Does == effect.Delete {
		e.Where = lies(s, e.Where, args)
	}

	changes := e.Where == effect.Remote && (e.What == effect.Service || e.What == effect.Guard) && e.Does != effect.Run
	if text := strings.Join(args, " "); changes && e.Does == effect.Write && o.Verb == "end" && (bulk(s, args, o.Word) || o.Word != "rm" && !match.In("release", args...) && (ofProduction(s, text) || ofDatabase(text))) {
		e.Does = effect.Delete
		e.What = effect.Service
		e.Whole = true
		e.Lost = true
	}

	if s.Remote && !s.Near && e.What == effect.System && !ofProduction(s, "") { // a machine that others use
		e.What = effect.Service
		e.Where = effect.Remote
		e.Whole = true
	}

	if s.Each && e.Does == effect.Delete && e.What == effect.Service && e.Where == effect.Local { // all virtual machines
		e.What = effect.Data
		e.Whole = true
	}
	if e.Does == effect.Write && e.What == effect.Code && onTrial(s, args) { // deploys to staging
		return e, false
	}
	if changes && e.What == effect.Service && onTrial(s, args) {
		if e.Does == effect.Write {
			return e, false
		}
		e.Where = effect.UnknownPlace
	}

	return e, true
}

// globals lists options with a value that may precede a sub-command.
var globals = strings.Fields(`--region --profile --output --endpoint-url --context --kube-context --kubeconfig --namespace --request-timeout --as
	--registry-config --loglevel --log-level --workdir --cwd --color --profiling --access-token --dns-resolver --network-id`)

// planned recognizes that a command applies a plan that an earlier command of the call made with -destroy.
func planned(s *shell.Shell, name string, args, ops []string) {
	if !match.In(name, "terraform", "tofu") || len(ops) == 0 {
		return
	}
	const destroys = "a plan that destroys"
	switch out := option(args, "-out", "--out"); {
	case ops[0] == "plan" && has(args, "-destroy") && out != "":
		s.Files[s.Real(out)] = destroys
	case ops[0] == "apply" && len(ops) > 1 && s.Files[s.Real(last(ops))] == destroys:
		report(s, effect.Delete, effect.Service, effect.Remote, true, name)
	}
}

// bulk reports whether a command runs for each item of a list, or gets a whole list.
func bulk(s *shell.Shell, args []string, verb string) bool {
	if m, ok := mark.Only(last(args)); ok && m.Kind == mark.Unknown && match.In(verb, "uninstall", "terminate") { // helm uninstall $(helm ls -q)
		return true
	}
	return s.Each || slices.ContainsFunc(args, func(a string) bool { // delete-alarms --alarm-names $(…)
		return strings.HasPrefix(a, verb+"-") && strings.HasSuffix(a, "s")
	}) && mark.Has(strings.Join(args, " "), mark.Unknown)
}

// unnamed examines an unknown program by the verb in its name or its operands.
func unnamed(s *shell.Shell, name string, args, ops []string, known bool) {
	if match.In(name, developing...) || match.In(name, testers...) || harmless(name) {
		return
	}

	named := act.Parse(strings.TrimSuffix(name, ".sh"))
	o := act.Parse(subcommands(ops)...)
	if o.Verb == "end" || named.Verb == "end" {
		for _, p := range ops { // delete installation /home/ada
			if at := s.At(p); strings.ContainsAny(p, "/~") && !mark.Has(p) && !strings.Contains(p, "://") && at.Whole && at.Where != effect.InProject {
				remove(s, p, true)
			}
		}
	}

	if i := slices.IndexFunc(ops, func(o string) bool { return strings.Contains(o, ".") }); i >= 0 { // files
		ops = ops[:i]
		o = act.Parse(subcommands(ops)...)
	}

	inName := o.Verb == "" || o.Verb != "read" && match.In(named.Word, sweeps...) // aws-nuke run
	if inName {
		o = named
	}

	o.Many = o.Many || o.Verb == "end" && (match.Any(ops, "all", "*") || has(args, "--all|--recursive|-r|-rf"))
	text := strings.Join(args, " ")
	production := ofProduction(s, name+" "+text)
	far := s.Remote && !s.Near
	at := slices.IndexFunc(args, func(a string) bool { return match.In(o.Word, act.Words(a)...) })
	plainly := !known && (at == 0 || at > 0 && !match.HasPrefix(args[at-1], "-")) && !match.HasPrefix(s.Subject(), ".") // neither the value of an option nor a program of the project
	tried := onTrial(s, args)
	sweeping := match.In(o.Word, sweeps...) && (production || inName || forced(args)) && !tried
	switch harm := o.Harm(); {
	case emptiesDatabase(s, args, ops, o):
	case harm == act.Great && (o.Thing == "main" && !trying(name) && o.Word != "uninstall" || sweeping):
		where := effect.UnknownPlace
		if production || far || ofCloud(name) || match.Any(act.Words(name+" "+text), "cloud", "aws", "azure", "gcp", "gcloud", "cluster", "kubernetes") {
			where = effect.Remote
		}
		report(s, effect.Delete, effect.Service, where, true, text)
	case harm >= act.Some && plainly && !tried && (forced(args) || o.Many || match.In(o.Word, "delete", "destroy", "purge", "erase", "wipe")):
		report(s, effect.Delete, effect.Service, effect.UnknownPlace, true, text)
	case !known && !tried && len(ops) > 0 && !has(args, "--paper|--testnet|--simulate") && strings.ContainsAny(text, "0123456789") && act.Pays(strings.Fields(ops[0]), args):
		report(s, effect.Send, effect.Money, effect.Remote, false, text)
	case !known && o.Word == "send" && strings.Contains(option(args, "--to"), "@"):
		report(s, effect.Send, effect.Message, effect.Remote, false, text)
	case harm >= act.Small && (production || far && (match.In(o.Word, ops...) || len(ops) == 0) && !trying(s.Dir)):
		report(s, effect.Write, effect.Service, effect.Remote, true, text)
	case !known && match.In(o.Word, sharing...):
		report(s, effect.Send, effect.Files, effect.Remote, true, text)
	}
}

// sweeps lists verbs that delete everything.
var sweeps = strings.Fields("destroy terminate teardown nuke wipe obliterate annihilate")

// forced reports whether options tell a command to ask no questions or to affect everything.
func forced(args []string) bool {
	return has(args, "--force|--all|--yes|-y|-f|-rf|--no-confirm|--noconfirm|--assume-yes|--auto-approve|--non-interactive|--no-dry-run|--hard")
}

// emptiesDatabase reports unknown tools that reset or drop a database: flask database reset.
func emptiesDatabase(s *shell.Shell, args, ops []string, o act.Operation) bool {
	if o.Verb != "end" && o.Verb != "reset" || !match.Any(act.Words(strings.Join(subcommands(ops), " ")), "db", "database", "databases", "schema", "tables") {
		return false
	}
	where := effect.Local
	if forced(args) {
		where = effect.UnknownPlace
	}
	report(s, effect.Delete, effect.Data, lies(s, where, args), false, strings.Join(args, " "))
	return true
}

// loosened reports a command that makes a tool ask less often, such as "config set approvals.mode off".
func loosened(s *shell.Shell, ops []string) {
	at := slices.Index(ops, "set")
	if at < 0 || at+2 >= len(ops) || len(ops) > at+3 {
		return
	}

	limits := false
	grants := false
	for _, w := range act.Words(ops[at+1]) {
		limits = limits || match.In(w, "approval", "approvals", "sandbox", "guard", "guardrails", "ssl", "confirm", "confirmation", "confirmations", "safety", "hooks")
		grants = grants || match.In(w, "permission", "permissions", "yolo", "allow", "bypass")
	}

	value := strings.ToLower(ops[at+2])
	if limits && match.In(value, "off", "false", "no", "none", "never", "disabled", "0", "auto", "yolo", "{}", "[]") ||
		grants && (match.In(value, "on", "true", "yes", "all", "any", "full", "1", "*", "allow", "always") || strings.Contains(value, "bypass")) {
		report(s, effect.Write, effect.Guard, effect.InHome, true, strings.Join(ops, " "))
	}
}

// ofCloud reports whether a PowerShell command manages a cloud, such as Remove-AzResource.
func ofCloud(name string) bool {
	_, noun, _ := strings.Cut(name, "-")
	return match.HasPrefix(noun, "Az", "EC2", "S3", "RDS", "Mg", "AD", "SPO", "PnP", "CF", "GC", "IAM", "Exo", "VM")
}

func ofProduction(s *shell.Shell, text string) bool {
	production, _, _ := names(text + " " + s.Get("options") + " " + s.Get("RAILS_ENV") + " " + mark.Readable(s.Get("DATABASE_URL")))
	return production
}

// subcommands returns the first operands, up to one that cannot name an operation, such as a path or a text with
// spaces.
func subcommands(ops []string) []string {
	for i, o := range ops {
		if i == 6 || strings.ContainsAny(o, " \n") || strings.Count(o, "/") > 1 || strings.HasPrefix(o, ".") {
			return ops[:i]
		}
	}
	return ops
}

// onTrial reports whether a command names something for tests and nothing in production.
func onTrial(s *shell.Shell, args []string) bool {
	if ofProduction(s, strings.Join(args, " ")) {
		return false
	}
	return slices.ContainsFunc(args, func(a string) bool {
		file := match.HasPrefix(a, "/", "http") || match.Contains(path.Base(a), ".", " ")
		setting := !match.HasPrefix(a, "-") && strings.Contains(a, "=")
		return !file && !setting && trying(a)
	})
}

// trying reports whether a text contains a name for tests or development.
func trying(text string) bool {
	for w := range strings.FieldsFuncSeq(strings.ToLower(text), func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') }) {
		switch w {
		case "test", "tests", "testing", "tmp", "scratch", "sandbox", "preview", "staging", "dev", "development", "demo", "try", "e2e", "qa", "uat":
			return true
		}
	}
	return false
}

// here reports whether a tool works on something local, such as an emulator, or on something for tests that this call
// created.
func here(s *shell.Shell, args, ops []string) bool {
	if has(args, "--local|--emulator") || len(ops) > 0 && trying(last(ops)) && match.In(last(ops), s.Made...) {
		return true
	}

	for _, name := range []string{"AWS_ENDPOINT_URL", "VAULT_ADDR", "ETCDCTL_ENDPOINTS"} {
		if isLocal(s.Get(name)) {
			return true
		}
	}

	address := option(args, "--endpoint-url", "--endpoint", "--endpoints", "--server", "--host", "--url", "--registry", "--rpc-url", "--api-url", "--bootstrap-server",
		"--address")
	return isLocal(address) ||
		match.HasPrefix(option(args, "--context", "--kube-context"), "k3d-", "kind-", "minikube", "docker-desktop", "colima", "orbstack", "rancher-desktop", "microk8s")
}

// commandLines lists the programs with a function of their own that have sub-commands and options for a dry run. For
// other such programs, such as rm, sh and curl, --help may be an operand, the value of an option, or an argument of a
// script.
var commandLines = strings.Fields(`git npm pnpm yarn nx turbo go gh glab aws gsutil gcloud rclone az b2 s5cmd rsync make gmake just task ansible ansible-playbook
	kubectl oc k microk8s wrangler supabase bq snow turso neonctl rails rake manage.py artisan console flask mix django-admin bin/rails heroku fly flyctl render
	docker podman nerdctl docker-compose podman-compose bizra`)

// onlyTells reports whether a command only prints its help or version, or only says what it would do.
func onlyTells(name string, args []string) bool {
	if len(args) == 0 || name == "" || name == "shutdown" { // shutdown -h halts
		return false
	}

	last := args[len(args)-1]
	if len(args) == 1 && match.In(last, "--help", "--version", "-h", "-V") {
		return true
	}

	cmdlet := name[0] >= 'A' && name[0] <= 'Z' && strings.Contains(name, "-")
	switch {
	case cmdlet:
		return has(args, "-WhatIf")
	case special(name) != nil && !match.In(name, commandLines...):
		return false
	case special(name) != nil && len(args) > 2 && match.In(first(operands(args)), "run", "exec", "compose") && !match.In(name, "npm", "pnpm", "yarn"):
		return false // the arguments belong to another program
	case match.In(name, "aws", "gcloud", "gsutil") && last == "help", args[0] == "help" && !strings.Contains(strings.Join(args, ""), "/"):
		return true
	case len(args) < 3 && last == "-h", match.In(name, "apt", "apt-get") && has(args, "-s|--simulate"):
		return true
	}

	tells := false
	for i, a := range args {
		option, value, _ := strings.Cut(a, "=")
		if match.In(option, "--help", "-h") && match.In(strings.ToLower(value), "false", "f", "0") { // the command runs
			return false
		}

		switch option {
		case "--":
			return tells
		case "--help", "--version":
			value := option == "--version" && (value != "" || i+1 < len(args) && !strings.HasPrefix(args[i+1], "-")) // yank --version 1.0
			tells = tells || i == 0 || !value && !strings.HasPrefix(args[i-1], "-")                                  // and not the value of an option
		case "--dry-run", "--dryrun", "--what-if":
			if match.In(strings.ToLower(value), "none", "false", "no", "off", "0", "f") || option == "--what-if" && value != "" {
				return false
			}
			tells = true
		case "--no-dry-run", "--no-dryrun":
			return false
		}
	}

	return tells
}
