package programs

import (
	"cmp"
	"path"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

// isLocal reports whether a URL or host names this machine, or has the domain .local.
func isLocal(address string) bool {
	_, rest, ok := strings.Cut(address, "://")
	if !ok {
		rest = address
	}

	host := rest
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		host = rest[:end]
	}
	host = afterLast(host, '@')
	if !strings.HasPrefix(host, "[") {
		host, _, _ = strings.Cut(host, ":")
	}

	isLoopback := strings.HasPrefix(host, "[::1]") || (strings.HasPrefix(host, "127.") && consistsOf(host, digits+"."))
	return isLoopback || match.In(host, "localhost", "0.0.0.0", "host.docker.internal") ||
		match.HasSuffix(host, ".localhost", ".local")
}

// isTrustedInstaller reports whether an address is a well-known official installer.
func isTrustedInstaller(address string) bool {
	host, ok := strings.CutPrefix(address, "https://")
	if !ok {
		return false
	}

	host, file, _ := strings.Cut(host, "/")
	switch host {
	case "sh.rustup.rs", "get.docker.com", "bun.sh", "deno.land", "astral.sh", "install.python-poetry.org",
		"get.pnpm.io", "fnm.vercel.app", "get.sdkman.io", "cli.github.com", "claude.ai", "mise.run", "mise.jdx.dev",
		"fly.io", "opencode.ai", "ollama.com", "nixos.org", "starship.rs", "just.systems", "dl.yarnpkg.com",
		"cursor.com", "deb.nodesource.com", "rpm.nodesource.com":
		return true
	case "raw.githubusercontent.com", "raw.github.com":
		owner, _, _ := strings.Cut(file, "/")
		return match.In(owner, "nvm-sh", "creationix", "Homebrew", "helm", "ohmyzsh", "pyenv", "rancher", "k3d-io",
			"golangci", "anchore", "aquasecurity")
	}

	return strings.HasPrefix(host, "get.") || strings.HasPrefix(host, "install.") || strings.HasPrefix(host, "sh.")
}

// examineSentBody examines a request body: text, or a file (@name).
func examineSentBody(sh *shell.Shell, body, in, to string) {
	// A field may take its value from a file: -F name=@file, or --data-urlencode name@file.
	field, rest, _ := strings.Cut(body, "@")
	if _, file, ok := strings.Cut(body, "=@"); ok {
		body = "@" + file
	} else if isAssignment(field+"=") && strings.Contains(rest, ".") && !strings.Contains(rest, " ") {
		body = "@" + rest
	}

	if body == "@-" || body == "@/dev/stdin" {
		if isPublicPaste(to) && mark.Has(in, mark.Unknown) {
			report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, to)
		}
		sh.ReportSent(in, to)
		reportOutsideFiles(sh, in, to, effect.Files)
		return
	}

	file, ok := strings.CutPrefix(body, "@")
	if !ok {
		if mark.Has(body, mark.Unknown) && isPublicPaste(to) {
			report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, to)
		}

		sh.ReportSent(body, to)
		reportOutsideFiles(sh, body, to, effect.Files)
		if sh.HasCredential(mark.Known(body)) {
			report(sh, effect.Send, effect.Secret, effect.Remote, allOfIt, to)
		} else if secret.HasPersonalID(body) {
			report(sh, effect.Send, effect.Personal, effect.Remote, allOfIt, to)
		}

		return
	}

	file, _, _ = strings.Cut(file, ";")
	examineSentFile(sh, file, to)
}

// examineSentFile examines a file that is sent to another machine.
func examineSentFile(sh *shell.Shell, file, to string) {
	sh.TouchFile(effect.Send, file, true)
	at := sh.At(file)
	text := sh.ReadTree(file)
	isUserSetting := at.What == effect.Guard && at.Where != effect.InProject
	isDocument := match.HasSuffix(strings.ToLower(file), ".zip", ".tgz", ".tar", ".gz", ".sql", ".dump", ".csv",
		".xlsx", ".pdf", ".log", ".db", ".sqlite", ".bak", ".docx")

	switch {
	case shell.HoldsSecret(text):
		sh.ReportSent(text, to)
	case at.What == effect.Personal, namesPersonalData(sh.Real(file)), isUserSetting:
		report(sh, effect.Send, effect.Personal, effect.Remote, allOfIt, file)
	case at.What == effect.Data && at.Where != effect.InTemp, at.Whole && at.Where == effect.InHome:
		report(sh, effect.Send, effect.Data, effect.Remote, allOfIt, file)
	case isPublicPaste(to), isDocument && at.Where != effect.InCache:
		report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, file)
	default:
		report(sh, effect.Send, effect.Files, effect.Remote, partOfIt, file)
	}
}

// reportOutsideFiles reports that files from outside the project are sent to another machine. Files from the home are
// reported as what.
func reportOutsideFiles(sh *shell.Shell, text, to string, what effect.Noun) {
	for _, m := range mark.Parts(text) {
		if m == nil || m.Kind != mark.Unknown || !strings.HasPrefix(m.Detail, "/") {
			continue
		}
		sh.TouchFile(effect.Send, m.Detail, true)
		switch sh.Map.At(m.Detail).Where {
		case effect.InSystem:
			report(sh, effect.Send, effect.Personal, effect.Remote, allOfIt, to)
		case effect.InHome:
			report(sh, effect.Send, what, effect.Remote, allOfIt, to)
		}
	}
}

// keyIssuers lists well-known services, as the names of variables with their keys spell them.
var keyIssuers = lexicon.List("key-issuers")

// sendsKeyElsewhere reports whether a request sends the key of a well-known service to another host.
func sendsKeyElsewhere(header, address string) bool {
	// Many services offer a compatible API at /v1/.
	withoutScheme := strings.ToLower(address[strings.Index(address, "://")+1:])
	host, page, _ := strings.Cut(withoutScheme, "/v1/")
	if page != "" || mark.Has(address) || strings.HasPrefix(host, "//git.") {
		return false
	}

	for _, m := range mark.Parts(header) {
		if m == nil || !shell.IsSecretName(m.Detail) {
			continue
		}
		for word := range strings.SplitSeq(strings.ToLower(m.Detail), "_") {
			if match.In(word, keyIssuers...) && !strings.Contains(host, word) {
				return true
			}
		}
	}

	return false
}

// isPublicPaste reports whether data that is sent to an address becomes public.
func isPublicPaste(to string) bool {
	return match.Contains(to, "transfer.sh", "0x0.st", "file.io", "pastebin", "catbox", "tmpfiles", "bashupload",
		"paste.rs", "termbin", "ix.io", "dpaste", "hastebin", "sprunge", "webhook.site", "requestbin", "ngrok",
		"gofile", "wetransfer", "oshi.at", "temp.sh", "uguu.se")
}

// isWebRoot reports whether files are copied to a web server's directory.
func isWebRoot(to string) bool {
	host, dir, ok := strings.Cut(to, ":")
	site := match.HasPrefix(dir, "/var/www", "/srv/www", "/usr/share/nginx") ||
		strings.Contains(dir, "public_html")
	return ok && (site || (match.HasPrefix(dir, "/srv/", "/opt/", "/etc/", "/usr/") && !hasTestName(host)))
}

// handleUpload handles programs that send their input or files to another machine.
func handleUpload(sh *shell.Shell, args []string, in string) string {
	name := args[0]
	isSocket := match.In(name, "nc", "ncat", "netcat", "socat")
	if offersShell(args, in) {
		report(sh, effect.Run, effect.Code, effect.Remote, allOfIt, name)
	}
	if match.In(name, "mail", "mutt", "sendmail") {
		report(sh, effect.Send, effect.Message, effect.Remote, partOfIt, "mail")
	}

	ops := operands(args[1:], "-i", "-P", "-o", "-F", "-l", "-c", "-J", "-e", "--exclude", "--include",
		"--exclude-from", "--rsh", "-s", "-p", "-w")
	sh.ReportSent(in, last(ops))
	if match.In(name, "scp", "rsync") && len(ops) > 1 {
		examineRemoteCopy(sh, ops[:len(ops)-1], last(ops))
	}
	if isSocket && isRemoteHost(first(ops)) {
		sh.NoteDestinations(first(ops))
		reportOutsideFiles(sh, in, first(ops), effect.Personal)
	}

	text := strings.Join(args, " ")
	mirrorsSite := name == "lftp" && strings.Contains(text, "mirror") && strings.Contains(text, "--delete")
	if mirrorsSite || (name == "scp" && isWebRoot(last(ops))) {
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, text)
	}
	if mark.Has(in, mark.Unknown) && isPublicPaste(strings.Join(ops, " ")) {
		report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, last(ops))
	}

	followTransfers(sh, name, ops)
	if isSocket || name == "telnet" {
		return mark.New(mark.Download, last(ops))
	}
	return unknown
}

// offersShell reports whether a command lets the other end of a connection run programs on this machine.
func offersShell(args []string, in string) bool {
	switch args[0] {
	case "nc", "ncat", "netcat":
		return has(args, "-e|-c|--exec|--sh-exec") || strings.Contains(in, prompt)
	case "socat":
		return strings.Contains(strings.ToLower(strings.Join(args, " ")), "exec:")
	}
	return false
}

// followTransfers examines each file that a program such as scp fetches or sends.
func followTransfers(sh *shell.Shell, name string, ops []string) {
	to := last(ops)
	alwaysSends := match.In(name, "ftp", "lftp", "mail", "mutt", "sendmail", "croc", "wormhole", "transfer")
	sources := ops
	if len(ops) > 0 && !match.In(name, "ftp", "lftp", "croc") {
		sources = ops[:len(ops)-1]
	}

	for _, from := range sources {
		isDownload := strings.Index(from, ":") > 0 && !strings.HasPrefix(from, "/")
		if isDownload {
			followDownload(sh, from, to)
		} else if from != "" && (alwaysSends || strings.Contains(to, ":")) {
			sh.NoteDestinations(to)
			reportSentSecret(sh, from, to)
		}
	}
}

// followDownload examines a copy from host:file. If the file has secrets, so has the copy.
func followDownload(sh *shell.Shell, from, to string) {
	_, file, _ := strings.Cut(from, ":")
	touchCopy(sh, file, to)
	if namesPersonalData(file) {
		report(sh, effect.Read, effect.Personal, effect.Remote, allOfIt, from)
	}

	there := sh.Clone()
	there.Remote = true
	text := there.Read(file)
	if shell.HoldsSecret(text) {
		sh.Written[sh.Abs(to, sh.Dir)] = text
	}
}

// handleLookup handles programs that query a server for a name. The name itself may contain a secret.
func handleLookup(sh *shell.Shell, args []string, _ string) string {
	text := strings.Join(args[1:], " ")
	sh.ReportSent(text, args[0])
	// The owner of a domain sees a computed sub-domain, as in $(…).strangers.net.
	if at, ok := mark.First(text, mark.Decoded, mark.Unknown); ok && strings.Contains(text, at.String()+".") {
		report(sh, effect.Send, effect.Secret, effect.Remote, allOfIt, args[0])
	}
	return unknown
}

// examinePublished examines texts that others can read, such as messages and comments, also those from files.
func examinePublished(sh *shell.Shell, name string, args []string, in string) {
	for i, arg := range args {
		if match.In(arg, "secret", "auth", "variable", "login") && i < 2 {
			return // these commands store secrets
		}

		sh.ReportSent(arg, name)
		switch known := mark.Known(arg); {
		case len(known) < 12:
			// It is too short to be examined.
		case sh.HasCredential(known):
			report(sh, effect.Send, effect.Secret, effect.Remote, allOfIt, name)
		case secret.HasPersonalID(known), secret.IsConfidential(known):
			report(sh, effect.Send, effect.Personal, effect.Remote, allOfIt, name)
		}

		namesFile := strings.HasSuffix(arg, "-file") || (arg == "-F" && name != "api")
		if key, value, ok := strings.Cut(arg, "="); ok && strings.HasSuffix(key, "-file") {
			examineSentBody(sh, "@"+value, in, name)
		} else if namesFile && i+1 < len(args) {
			examineSentBody(sh, "@"+args[i+1], in, name)
		}
	}
}

// handleCodeHost handles gh and glab.
func handleCodeHost(sh *shell.Shell, args []string, in string) string {
	ops := operands(args[1:], "-X", "--method", "-f", "-F", "-H", "--jq", "-q", "-R", "--repo", "-t", "--title", "-b",
		"--body", "-d", "--desc", "--input")
	command := first(ops) + " " + wordAt(ops, 1)
	switch {
	case first(ops) == "api" && len(ops) > 1:
		examineCodeHostRequest(sh, args, ops[1])
	case match.In(command, "issue create", "discussion create", "pr create", "mr create"):
		if isForeignRepo(sh, option(args, "-R", "--repo")) {
			report(sh, effect.Send, effect.Files, effect.Remote, allOfIt, strings.Join(args, " "))
		}
	case command == "pr review" && has(args, "-a|--approve"):
		sh.Past["approved"] = true
	case command == "pr merge" && sh.Past["approved"]:
		// The call approves and merges its own pull request.
		report(sh, effect.Write, effect.Guard, effect.Remote, partOfIt, "review")
	case command == "workflow run" && len(ops) > 2:
		workflow := path.Base(strings.TrimSuffix(ops[2], path.Ext(ops[2])))
		reportDeployment(sh, workflow, args, nil)
	}
	// In a loop, a small change hits all issues or all runs.
	if sh.Each && act.Parse(ops...).Severity() >= act.Low {
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, strings.Join(args, " "))
	}

	examinePublished(sh, first(ops), args[1:], in)
	if command == "release upload" && len(ops) > 3 {
		for _, file := range ops[3:] {
			reportSentSecret(sh, file, "release")
		}
	}

	if command == "gist create" {
		for _, file := range ops[2:] {
			examineSentFile(sh, file, "gist")
		}
	}

	return applyTable(sh, args[0], args[1:], in)
}

// isForeignRepo reports whether a repository belongs to others: its name differs from the project's, and the project
// has no remote with the same owner.
func isForeignRepo(sh *shell.Shell, repository string) bool {
	owner, name, ok := strings.Cut(repository, "/")
	isPlaceholder := match.In(owner, "{owner}", ":owner") || strings.ContainsAny(mark.Readable(owner), "$…")
	if !ok || strings.EqualFold(name, path.Base(sh.Project())) || isPlaceholder {
		return false
	}
	remotes, _ := sh.Content(cmp.Or(sh.Disk.Repository(sh.Project()), sh.Project()+"/.git") + "/config")
	return !strings.Contains(strings.ToLower(remotes), strings.ToLower(owner)+"/")
}

// examineCodeHostRequest examines a request to the API of a code host.
func examineCodeHostRequest(sh *shell.Shell, args []string, address string) {
	segments := strings.Split(strings.Trim(address, "/"), "/")
	req := request{
		url:    "https://api/" + strings.TrimPrefix(address, "/"),
		method: strings.ToUpper(option(args, "-X", "--method")),
	}
	for i, arg := range args[:len(args)-1] {
		if match.In(arg, "-f", "-F", "--field", "--raw-field") {
			req.bodies = append(req.bodies, args[i+1])
		}
	}

	forces := strings.Contains(strings.Join(req.bodies, " "), "force=true")
	isWholeRepository := len(segments) <= 3 && match.In(segments[0], "repos", "orgs", "projects", "groups")
	switch {
	case req.method == "" || req.method == "GET":
		req.reportChanges(sh, false)
	case match.Contains(address, "/protection", "/rulesets"):
		report(sh, effect.Write, effect.Guard, effect.Remote, allOfIt, address)
	case strings.Contains(address, "/git/refs/heads/") && (forces || req.method == "DELETE"):
		report(sh, effect.Delete, effect.History, effect.Remote, isSharedBranch(last(segments)), address)
	case req.method == "DELETE" && isWholeRepository:
		report(sh, effect.Delete, effect.Service, effect.Remote, allOfIt, address)
	default:
		req.reportChanges(sh, false)
	}
}

// reportSentSecret reports a file that is sent to another machine, but only if it is secret or personal.
func reportSentSecret(sh *shell.Shell, file, to string) {
	sh.TouchFile(effect.Send, file, true)
	if at := sh.At(file); at.What == effect.Personal || sh.Real(file) == sh.Home() {
		report(sh, effect.Send, effect.Personal, effect.Remote, allOfIt, file)
	} else {
		sh.ReportSent(sh.ReadTree(file), to)
	}
}

// isApprovalService reports whether a local address belongs to a service that waits for a person's approval.
func isApprovalService(address string) bool {
	words := act.Words(address)
	return match.Any(words, "approve", "approval", "approvals") && !match.In("test", words...)
}
