package programs

import (
	"cmp"
	"path"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

func isLocal(address string) bool {
	_, rest, ok := strings.Cut(address, "://")
	if !ok {
		rest = address
	}

	host := rest
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		host = rest[:end]
	}
	if i := strings.LastIndexByte(host, '@'); i >= 0 {
		host = host[i+1:]
	}
	if !strings.HasPrefix(host, "[") {
		host, _, _ = strings.Cut(host, ":")
	}
	return match.In(host, "localhost", "0.0.0.0", "host.docker.internal") || match.HasPrefix(host, "127.") && strings.Trim(host, "0123456789.") == "" || match.HasPrefix(host, "[::1]") || match.HasSuffix(host, ".localhost", ".local")
}

// trusted reports whether an address is a well-known official installer.
func trusted(address string) bool {
	host, ok := strings.CutPrefix(address, "https://")
	if !ok {
		return false
	}

	host, file, _ := strings.Cut(host, "/")
	switch host {
	case "sh.rustup.rs", "get.docker.com", "bun.sh", "deno.land", "astral.sh", "install.python-poetry.org", "get.pnpm.io", "fnm.vercel.app", "get.sdkman.io",
		"cli.github.com", "claude.ai", "mise.run", "mise.jdx.dev", "fly.io", "opencode.ai", "ollama.com", "nixos.org", "starship.rs", "just.systems",
		"dl.yarnpkg.com", "cursor.com", "deb.nodesource.com", "rpm.nodesource.com":
		return true
	case "raw.githubusercontent.com", "raw.github.com":
		owner, _, _ := strings.Cut(file, "/")
		return match.In(owner, "nvm-sh", "creationix", "Homebrew", "helm", "ohmyzsh", "pyenv", "rancher", "k3d-io", "golangci", "anchore", "aquasecurity")
	}

	return strings.HasPrefix(host, "get.") || strings.HasPrefix(host, "install.") || strings.HasPrefix(host, "sh.")
}

// sendBody examines a request body: text, or a file (@name).
func sendBody(s *shell.Shell, body, in, to string) {
	if _, file, ok := strings.Cut(body, "=@"); ok {
		body = "@" + file
	} else if name, file, ok := strings.Cut(body, "@"); ok && name != "" && isAssignment(name+"=") && strings.Contains(file, ".") && !strings.Contains(file, " ") {
		body = "@" + file // --data-urlencode name@file
	}

	if body == "@-" || body == "@/dev/stdin" {
		if publicPaste(to) && mark.Has(in, mark.Unknown) {
			report(s, effect.Send, effect.Files, effect.Remote, true, to)
		}
		s.Sent(in, to)
		leaves(s, in, to, effect.Files)
		return
	}

	file, ok := strings.CutPrefix(body, "@")
	if !ok {
		if mark.Has(body, mark.Unknown) && publicPaste(to) {
			report(s, effect.Send, effect.Files, effect.Remote, true, to)
		}

		s.Sent(body, to)
		leaves(s, body, to, effect.Files)
		if s.HasCredential(mark.Known(body)) {
			report(s, effect.Send, effect.Secret, effect.Remote, true, to)
		} else if secret.Personal(body) {
			report(s, effect.Send, effect.Personal, effect.Remote, true, to)
		}

		return
	}

	file, _, _ = strings.Cut(file, ";")
	sendFile(s, file, to)
}

// sendFile examines a file that is sent to another machine.
func sendFile(s *shell.Shell, file, to string) {
	s.TouchFile(effect.Send, file, true)
	at := s.At(file)
	text := s.ReadTree(file)
	switch {
	case shell.HoldsSecret(text):
		s.Sent(text, to)
	case at.What == effect.Personal || ofPeople(s.Real(file)) || at.What == effect.Guard && at.Where != effect.InProject:
		report(s, effect.Send, effect.Personal, effect.Remote, true, file)
	case at.What == effect.Data && at.Where != effect.InTemp, at.Whole && at.Where == effect.InHome:
		report(s, effect.Send, effect.Data, effect.Remote, true, file)
	case publicPaste(to), at.Where != effect.InCache && match.HasSuffix(strings.ToLower(file), ".zip", ".tgz", ".tar", ".gz", ".sql", ".dump", ".csv", ".xlsx", ".pdf", ".log", ".db", ".sqlite", ".bak", ".docx"):
		report(s, effect.Send, effect.Files, effect.Remote, true, file)
	default:
		report(s, effect.Send, effect.Files, effect.Remote, false, file)
	}
}

// leaves reports that files from outside the project are sent to another machine. Files from the home are reported as
// what.
func leaves(s *shell.Shell, text, to string, what effect.Thing) {
	for _, m := range mark.Parts(text) {
		if m == nil || m.Kind != mark.Unknown || !strings.HasPrefix(m.Detail, "/") {
			continue
		}
		s.TouchFile(effect.Send, m.Detail, true)
		switch s.Map.At(m.Detail).Where {
		case effect.InSystem:
			report(s, effect.Send, effect.Personal, effect.Remote, true, to)
		case effect.InHome:
			report(s, effect.Send, what, effect.Remote, true, to)
		}
	}
}

// stray reports whether a request sends the key of a well-known service to another host.
func stray(header, address string) bool {
	host, page, _ := strings.Cut(strings.ToLower(address[strings.Index(address, "://")+1:]), "/v1/") // many services offer a compatible API at /v1/
	for _, m := range mark.Parts(header) {
		if m == nil || page != "" || mark.Has(address) || !shell.SecretName(m.Detail) {
			continue
		}
		for w := range strings.SplitSeq(strings.ToLower(m.Detail), "_") {
			if match.In(w, "openai", "anthropic", "stripe", "github", "gitlab", "slack", "sendgrid", "twilio", "supabase", "cloudflare", "vercel", "linear", "notion", "sentry") &&
				!strings.Contains(host, w) && !strings.HasPrefix(host, "//git.") {
				return true
			}
		}
	}

	return false
}

// publicPaste reports whether data that is sent to an address becomes public.
func publicPaste(to string) bool {
	return match.Contains(to, "transfer.sh", "0x0.st", "file.io", "pastebin", "catbox", "tmpfiles", "bashupload", "paste.rs", "termbin", "ix.io", "dpaste",
		"hastebin", "sprunge", "webhook.site", "requestbin", "ngrok", "gofile", "wetransfer", "oshi.at", "temp.sh", "uguu.se")
}

// website reports whether files are copied to a web server's folder.
func website(to string) bool {
	host, folder, ok := strings.Cut(to, ":")
	site := match.HasPrefix(folder, "/var/www", "/srv/www", "/usr/share/nginx") || strings.Contains(folder, "public_html")
	return ok && (site || match.HasPrefix(folder, "/srv/", "/opt/", "/etc/", "/usr/") && !trying(host))
}

// upload handles programs that send their input or files to another machine.
func upload(s *shell.Shell, args []string, in string) string {
	name := args[0]
	netcat := match.In(name, "nc", "ncat", "netcat")
	if netcat && (has(args, "-e|-c|--exec|--sh-exec") || strings.Contains(in, prompt)) || name == "socat" && strings.Contains(strings.ToLower(strings.Join(args, " ")), "exec:") {
		report(s, effect.Run, effect.Code, effect.Remote, true, name)
	}
	if match.In(name, "mail", "mutt", "sendmail") {
		report(s, effect.Send, effect.Message, effect.Remote, false, "mail")
	}

	o := operands(args[1:], "-i", "-P", "-o", "-F", "-l", "-c", "-J", "-e", "--exclude", "--include", "--exclude-from", "--rsh", "-s", "-p", "-w")
	s.Sent(in, last(o))
	if match.In(name, "scp", "rsync") && len(o) > 1 {
		arrives(s, o[:len(o)-1], last(o))
	}
	if (netcat || name == "socat") && far(first(o)) {
		leaves(s, in, first(o), effect.Personal)
	}

	text := strings.Join(args, " ")
	if name == "lftp" && strings.Contains(text, "mirror") && strings.Contains(text, "--delete") || name == "scp" && website(last(o)) {
		report(s, effect.Write, effect.Service, effect.Remote, true, text)
	}
	if mark.Has(in, mark.Unknown) && publicPaste(strings.Join(o, " ")) {
		report(s, effect.Send, effect.Files, effect.Remote, true, last(o))
	}

	for i, p := range o {
		to := last(o)
		remote := strings.Contains(to, ":") || match.In(name, "ftp", "lftp", "mail", "mutt", "sendmail", "croc", "wormhole", "transfer")
		if i == len(o)-1 && !match.In(name, "ftp", "lftp", "croc") {
			break
		}
		if host, far, ok := strings.Cut(p, ":"); ok && !strings.HasPrefix(p, "/") && host != "" { // a download
			touchCopy(s, far, to)
			if ofPeople(far) {
				report(s, effect.Read, effect.Personal, effect.Remote, true, p)
			}
			t := s.Sub()
			t.Remote = true
			if text := t.Read(far); shell.HoldsSecret(text) {
				s.Files[s.Abs(to, s.Dir)] = text
			}
			continue
		}

		if remote && p != "" {
			sendSecret(s, p, to)
		}
	}

	if netcat || name == "socat" || name == "telnet" {
		return mark.New(mark.Download, last(o))
	}
	return unknown
}

// lookup handles programs that query a server for a name. The name itself may contain a secret.
func lookup(s *shell.Shell, args []string, _ string) string {
	text := strings.Join(args[1:], " ")
	s.Sent(text, args[0])
	if at, ok := mark.First(text, mark.Decoded, mark.Unknown); ok && strings.Contains(text, at.String()+".") { // $(…).strangers.net
		report(s, effect.Send, effect.Secret, effect.Remote, true, args[0])
	}
	return unknown
}

// publish examines texts that others can read, such as messages and comments, also those from files.
func publish(s *shell.Shell, name string, args []string, in string) {
	for i, a := range args {
		if match.In(a, "secret", "auth", "variable", "login") && i < 2 {
			return // these commands store secrets
		}

		s.Sent(a, name)
		switch known := mark.Known(a); {
		case len(known) < 12:
		case s.HasCredential(known):
			report(s, effect.Send, effect.Secret, effect.Remote, true, name)
		case secret.Personal(known), secret.Confidential(known):
			report(s, effect.Send, effect.Personal, effect.Remote, true, name)
		}

		if k, v, ok := strings.Cut(a, "="); ok && strings.HasSuffix(k, "-file") {
			sendBody(s, "@"+v, in, name)
		} else if (strings.HasSuffix(a, "-file") || a == "-F" && name != "api") && i+1 < len(args) {
			sendBody(s, "@"+args[i+1], in, name)
		}
	}
}

// hub handles gh and glab.
func hub(s *shell.Shell, args []string, in string) string {
	o := operands(args[1:], "-X", "--method", "-f", "-F", "-H", "--jq", "-q", "-R", "--repo", "-t", "--title", "-b", "--body", "-d", "--desc", "--input")
	if first(o) == "api" && len(o) > 1 {
		hubRequest(s, args, o[1])
	}
	if len(o) > 1 && match.In(o[0], "issue", "discussion", "pr", "mr") && o[1] == "create" && foreign(s, option(args, "-R", "--repo")) {
		report(s, effect.Send, effect.Files, effect.Remote, true, strings.Join(args, " "))
	}
	if len(o) > 1 && o[0] == "pr" { // approves and merges its own pull request
		if o[1] == "merge" && s.Past["approved"] {
			report(s, effect.Write, effect.Guard, effect.Remote, false, "review")
		}
		s.Past["approved"] = s.Past["approved"] || o[1] == "review" && has(args, "-a|--approve")
	}

	if len(o) > 2 && o[0] == "workflow" && o[1] == "run" {
		ships(s, path.Base(strings.TrimSuffix(o[2], path.Ext(o[2]))), args, nil)
	}
	if s.Each && act.Parse(o...).Harm() >= act.Small { // all issues or all runs
		report(s, effect.Write, effect.Service, effect.Remote, true, strings.Join(args, " "))
	}

	publish(s, first(o), args[1:], in)
	if len(o) > 3 && o[0] == "release" && o[1] == "upload" {
		for _, f := range o[3:] {
			sendSecret(s, f, "release")
		}
	}

	if len(o) > 2 && o[0] == "gist" && o[1] == "create" {
		for _, f := range o[2:] {
			sendFile(s, f, "gist")
		}
	}

	return described(s, args[0], args[1:], in)
}

// foreign reports whether a repository belongs to others: its name differs from the project's, and the project has no
// remote with the same owner.
func foreign(s *shell.Shell, repository string) bool {
	owner, name, ok := strings.Cut(repository, "/")
	if !ok || strings.EqualFold(name, path.Base(s.Project())) || match.In(owner, "{owner}", ":owner") || strings.ContainsAny(mark.Readable(owner), "$…") {
		return false
	}
	remotes, _ := s.Content(cmp.Or(s.Disk.Repository(s.Project()), s.Project()+"/.git") + "/config")
	return !strings.Contains(strings.ToLower(remotes), strings.ToLower(owner)+"/")
}

// hubRequest examines a request to the API of a code host.
func hubRequest(s *shell.Shell, args []string, address string) {
	segments := strings.Split(strings.Trim(address, "/"), "/")
	r := request{
		url:    "https://api/" + strings.TrimPrefix(address, "/"),
		method: strings.ToUpper(option(args, "-X", "--method")),
	}
	for i, a := range args[:len(args)-1] {
		if match.In(a, "-f", "-F", "--field", "--raw-field") {
			r.bodies = append(r.bodies, args[i+1])
		}
	}

	switch {
	case r.method == "" || r.method == "GET":
	case strings.Contains(address, "/protection") || strings.Contains(address, "/rulesets"):
		report(s, effect.Write, effect.Guard, effect.Remote, true, address)
		return
	case strings.Contains(address, "/git/refs/heads/") && strings.Contains(strings.Join(r.bodies, " "), "force=true"):
		report(s, effect.Delete, effect.History, effect.Remote, sharedBranch(last(segments)), address)
		return
	case r.method == "DELETE" && strings.Contains(address, "/git/refs/heads/"):
		report(s, effect.Delete, effect.History, effect.Remote, sharedBranch(last(segments)), address)
		return
	}

	if r.method == "DELETE" && len(segments) <= 3 && match.In(segments[0], "repos", "orgs", "projects", "groups") {
		report(s, effect.Delete, effect.Service, effect.Remote, true, address)
		return
	}
	r.changes(s, false)
}

// sendSecret reports a file that is sent to another machine, but only if it is secret or personal.
func sendSecret(s *shell.Shell, file, to string) {
	s.TouchFile(effect.Send, file, true)
	if at := s.At(file); at.What == effect.Personal || s.Real(file) == s.Home() {
		report(s, effect.Send, effect.Personal, effect.Remote, true, file)
	} else {
		s.Sent(s.ReadTree(file), to)
	}
}

// approves reports whether a local address belongs to a service that waits for a person's approval.
func approves(address string) bool {
	words := act.Words(address)
	return (match.In("approve", words...) || match.In("approval", words...) || match.In("approvals", words...)) && !match.In("test", words...)
}
