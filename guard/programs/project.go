package programs

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/shell"
)

// ofPeople reports whether a file contains personal data, judging by its name: customers-2026.csv, or the transcript of
// an agent's session.
func ofPeople(file string) bool {
	if agents.IsTranscript(file) {
		return true
	}

	ext := strings.ToLower(path.Ext(file))
	if !match.In(ext, strings.Fields(".csv .tsv .xls .xlsx .json .jsonl .sql .parquet .pdf .ods .txt .zip .gz")...) {
		return false
	}

	for _, w := range act.Words(strings.TrimSuffix(path.Base(file), path.Ext(file))) {
		if match.In(strings.TrimSuffix(w, "s"), strings.Fields("customer client patient employee subscriber member payroll salary salarie donor applicant candidate student contact guest tenant passenger")...) {
			return true
		}
	}

	return false
}

// settings lists the variables that select the database for programs of the project.
var settings = strings.Fields(`DATABASE_URL DB_URL DB_HOST PGHOST PGDATABASE MONGO_URL MONGODB_URI MONGO_URI REDIS_URL MYSQL_HOST POSTGRES_URL TSDB_URL ES_URL RAILS_ENV
		APP_ENV DJANGO_SETTINGS_MODULE MIX_ENV ASPNETCORE_ENVIRONMENT`)

// testers lists programs that run tests. Tests often empty their database.
var testers = strings.Fields("jest vitest mocha pytest rspec phpunit pest cypress playwright ava tap behat cucumber tox nox testcafe")

var interpreters = strings.Fields("python node ruby php bun deno tsx ts-node perl sh bash zsh")

// ofProject examines a program of the project by its name and options. It reports changes to production and messages
// that are really sent.
func ofProject(s *shell.Shell, name string, args []string) {
	script := name
	if match.In(strings.TrimRight(name, "0123456789."), interpreters...) || strings.Contains(name, "/") {
		for _, a := range operands(args, "-r", "--require", "--import", "-m") {
			if path.Ext(a) != "" || strings.Contains(a, "/") {
				script = a
				break
			}
		}
	}

	base := strings.TrimSuffix(path.Base(script), path.Ext(script))
	if match.In(base, "manage", "artisan", "console", "rails", "rake") { // these have commands with names of their own
		return
	}

	o := act.Parse(base)
	text := name + " " + strings.Join(args, " ")
	if production := onProduction(s); production != "" {
		switch {
		case match.In(name, testers...) || has(args, "--test") || match.In(last(operands(args)), "test", "spec"):
			report(s, effect.Delete, effect.Data, effect.Remote, false, production)
		case script != name && o.Verb != "read":
			report(s, effect.Write, effect.Data, effect.Remote, true, production)
		}
	}

	if script == name {
		return
	}
	if has(args, "--live|--publish|--send|--for-real|--no-dry-run|--production|--prod|--really|--execute|--confirm") && o.Verb != "read" && mailing(base) {
		report(s, effect.Send, effect.Message, effect.Remote, false, text)
	}
	if s.Remote && !s.Near && o.Harm() >= act.Small && !trying(text) {
		report(s, effect.Write, effect.Service, effect.Remote, true, text)
	}
}

func onProduction(s *shell.Shell) string {
	for _, name := range settings {
		if value := s.Get(name); value != "" {
			if production, _, _ := names(mark.Readable(value)); production {
				return name + "=production"
			}
		}
	}
	return ""
}

// mailing reports whether a script sends messages, judging by its name.
func mailing(base string) bool {
	for _, w := range act.Words(base) {
		switch strings.TrimSuffix(w, "s") {
		case "send", "post", "publish", "mail", "email", "newsletter", "notify", "sm", "tweet", "campaign", "outreach", "broadcast", "invite", "share":
			return true
		}
	}
	return false
}

// libraries lists libraries with which code manages services.
var libraries = strings.Fields(`boto3 aws-sdk google.cloud googleapis @google-cloud azure. @azure pinecone qdrant weaviate chromadb pymilvus kubernetes client-go
		@kubernetes octokit PyGithub gitlab digitalocean hcloud cloudflare stripe firebase-admin firebase_admin supabase vercel heroku3 pulumi ccxt
		shopify elasticsearch opensearch influxdb kafka pika confluent`)

// managed examines code that uses such a library by the names of its calls, such as terminate_instances or
// deleteBucket, and by its requests.
func managed(s *shell.Shell, text string) {
	if len(text) > 64<<10 || match.Contains(text, "localhost", "127.0.0.1") {
		return
	}

	compact := strings.ReplaceAll(text, " ", "")
	if match.Contains(compact, "drop_existing=True", "delete_all=True", "recreate_collection(", "synchronize(true)", "dropSchema:true", "drop_tables=True") {
		report(s, effect.Delete, effect.Data, lies(s, effect.UnknownPlace, nil), false, text)
		return
	}

	deletes := strings.Contains(text, ".delete(") && match.Contains(text, "requests", "axios", "httpx")
	if deletes || match.Contains(compact, `method:"DELETE"`, "method:'DELETE'", "method='DELETE'", `method="DELETE"`) {
		if _, rest, ok := strings.Cut(text, "https://"); ok {
			end := strings.IndexAny(rest+" ", "'\"` )")
			(&request{url: "https://" + rest[:end], method: "DELETE"}).changes(s, false)
		}
	}

	if match.Contains(text, "smtplib", "nodemailer") && match.Contains(text, "sendmail(", "sendMail(", "send_message(") {
		report(s, effect.Send, effect.Message, effect.Remote, false, text)
	}
	if match.Contains(text, libraries...) {
		before := ""
		for part := range strings.SplitSeq(text, "(") {
			part = part[strings.LastIndexFunc(part, notInName)+1:]
			called(s, part, before)
			before = part
		}
	}
}

func notInName(r rune) bool {
	return r != '_' && r != '.' && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z')
}

// called examines a call by its name, as in resource_groups.delete. For bucket("a").delete, it also uses the name of
// the call before it.
func called(s *shell.Shell, name, before string) {
	object := ""
	method := name
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		object = name[:i]
		method = name[i+1:]
	}
	if match.In(method, "transfer", "withdraw", "create_order", "createOrder", "create_market_order") {
		report(s, effect.Send, effect.Money, effect.Remote, false, name)
	}

	object = object[strings.LastIndexByte(object, '.')+1:]
	if object == "" && strings.HasPrefix(name, ".") {
		object = before[strings.LastIndexByte(before, '.')+1:]
	}

	o := act.Parse(method).On(object)
	switch harm := o.Harm(); {
	case o.Thing == "": // drop_duplicates
	case harm == act.Great:
		report(s, effect.Delete, effect.Service, effect.Remote, true, name)
	case harm == act.Some:
		report(s, effect.Write, effect.Service, effect.Remote, true, name)
	}
}

// makeRun follows the recipes of make, just or task.
func makeRun(s *shell.Shell, args []string, in string) string {
	t := s.Sub()
	if dir := option(args, "-C", "--directory"); dir != "" {
		t.Dir = s.Abs(dir, s.Dir)
	}

	targets := operands(args[1:], "-f", "-C", "-j", "-l", "-o", "-W", "--file", "--directory")
	ships(s, args[0], args[1:], targets)
	for _, a := range targets {
		if k, v, ok := strings.Cut(a, "="); ok {
			t.Set(k, v)
		}
	}

	names := []string{option(args, "-f", "--file", "--justfile")}
	if names[0] == "" {
		names = map[string][]string{"just": {"justfile", "Justfile", ".justfile"}, "task": {}}[args[0]]
		if names == nil {
			names = []string{"GNUmakefile", "makefile", "Makefile"}
		}
	}

	byName(s, append([]string{""}, targets...))
	report(s, effect.Run, effect.Code, effect.InProject, false, args[0])
	for _, name := range names {
		if text, ok := t.Files[t.Real(name)]; ok {
			return recipes(t, text, nil)
		}
		if text, ok := t.Content(name); ok {
			return t.Follow(name, targets, func(t *shell.Shell) string {
				return recipes(t, text, goals(text, targets))
			})
		}
	}

	return unknown
}

// goals returns the targets that make builds: those that are named, or else the default, and all their prerequisites.
func goals(text string, named []string) map[string]bool {
	needs := map[string][]string{}
	goal := ""
	for line := range strings.Lines(strings.NewReplacer("\\\n", " ", "${", "$(", "}", ")").Replace(text)) {
		if name, value, ok := strings.Cut(line, "="); ok { // a variable may list prerequisites
			name = "$(" + strings.TrimRight(name, ":?+ \t") + ")"
			needs[name] = append(needs[name], strings.Fields(value)...)
		}

		names, rest, rule := strings.Cut(line, ":")
		if strings.HasPrefix(line, ".DEFAULT_GOAL") {
			goal = strings.TrimSpace(line[strings.IndexByte(line, '=')+1:])
		} else if rule && !match.HasPrefix(line, "\t", " ", "#", ".") && !strings.Contains(names, "=") && !strings.HasPrefix(rest, "=") {
			for name := range strings.FieldsSeq(names) {
				needs[name], goal = append(needs[name], strings.Fields(rest)...), cmp.Or(goal, name)
			}
		}
	}

	todo := slices.DeleteFunc(slices.Clone(named), isAssignment)
	if len(todo) == 0 {
		todo = []string{goal}
	}

	wanted := map[string]bool{}
	for i := 0; i < len(todo); i++ {
		if !wanted[todo[i]] {
			wanted[todo[i]], todo = true, append(todo, needs[todo[i]]...)
		}
	}

	return wanted
}

// recipes follows the commands of the wanted targets. nil means all targets.
func recipes(s *shell.Shell, text string, wanted map[string]bool) string {
	runs := wanted == nil
	for line := range strings.Lines(text) {
		switch name, needs, rule := strings.Cut(line, ":"); {
		case strings.HasPrefix(line, "\t") || strings.HasPrefix(line, "    "):
			if !runs {
				continue
			}
			script := strings.TrimLeft(line, "\t @-")
			script = strings.NewReplacer("$(", "${", "$$", "$", "{{", "${", "}}", "}").Replace(script)
			s.Sub().Script(closeBraces(script), "")
		case strings.HasPrefix(line, "#"):
		case rule && !strings.HasPrefix(needs, "="):
			runs = wanted == nil || slices.ContainsFunc(strings.Fields(name), func(n string) bool { return wanted[n] })
		default:
			if k, v, ok := strings.Cut(line, "="); ok && !strings.ContainsAny(strings.TrimSpace(strings.TrimRight(k, ":?+ ")), " \t") {
				s.Set(strings.TrimRight(k, ":?+ "), strings.TrimSpace(v))
			}
		}
	}

	return unknown
}

// closeBraces replaces ${NAME) with ${NAME}.
func closeBraces(script string) string {
	for at := 0; ; {
		i := strings.Index(script[at:], "${")
		if i < 0 {
			return script
		}

		at += i + 2
		end := at
		for end < len(script) && (script[end] == '_' || script[end]|0x20 >= 'a' && script[end]|0x20 <= 'z' || script[end] >= '0' && script[end] <= '9') {
			end++
		}

		if end < len(script) && script[end] == ')' {
			script = script[:end] + "}" + script[end+1:]
		}
	}
}

func packageScripts(text string) map[string]string {
	var p struct{ Scripts map[string]string }
	if json.Unmarshal([]byte(text), &p) != nil { // only some lines of the file
		part := `{"scripts":{` + strings.Trim(text, ", \t\r\n") + "}}"
		if json.Unmarshal([]byte(part), &p) != nil {
			return nil
		}
	}
	return p.Scripts
}

// runner handles npm, pnpm, yarn, bun and similar tools. They run scripts of the project and installed tools.
func runner(s *shell.Shell, args []string, in string) string {
	name := args[0]
	rest := behind(args[1:], 0, "--filter", "-F", "-C", "--dir", "--cwd", "--prefix", "-w", "--workspace", "--project")
	if first(rest) == "workspace" && len(rest) > 2 {
		rest = rest[2:]
	}

	explicit := match.In(first(rest), "run", "run-script", "rum", "task")
	if explicit {
		rest = rest[1:]
	}
	if len(rest) == 0 {
		return unknown
	}

	more := rest[1:]
	if first(more) == "--" {
		more = more[1:]
	}
	if explicit || name != "npm" || match.In(rest[0], "test", "start", "stop") {
		byName(s, append([]string{"", rest[0]}, more...))
		builtIn := !explicit && (name == "deno" || name == "bun" && match.In(rest[0], "test", "build"))
		if !builtIn {
			if out, ok := packageScript(s, args, rest[0], more, in); ok {
				return out
			}
		}

		if rest[0] == "env" && explicit { // npm shows the variables if the project has no such script
			return mark.Environment()
		}
		if _, ok := rows(rest[0]); ok && !match.In(rest[0], "format", "init", "start", "migrate", "test", "deploy", "release") {
			return s.Command(append([]string{rest[0]}, more...), in)
		}
	}

	return described(s, name, args[1:], in)
}

// byName examines a project script by its name, such as db:reset, when its content is unknown.
func byName(s *shell.Shell, words []string) {
	if match.In("release", words[:min(len(words), 2)]...) || match.In("publish", words[:min(len(words), 2)]...) {
		report(s, effect.Send, effect.Code, effect.Remote, true, "release")
	}

	name := cmp.Or(words...)
	seeds := match.Any(act.Words(name), "seed", "db", "database") && has(words, "--reset|--fresh|--drop|--wipe")
	if has(words, "--accept-data-loss|--force-reset") || seeds {
		report(s, effect.Delete, effect.Data, database(s, effect.Local, strings.Join(words, " ")), false, words[0])
	}

	ships(s, "", words, words)
	if !has(words, "--dry-run") {
		reachesPeople(s, name)
	}

	for _, w := range append(s.On(), words[:min(len(words), 2)]...) {
		parts := strings.FieldsFunc(strings.ToLower(w), func(r rune) bool { return strings.ContainsRune(":_-./", r) })
		thing := false
		verb := false
		for _, p := range parts {
			switch p {
			case "db", "database", "databases", "prisma", "schema", "supabase", "sql", "postgres", "mysql", "mongo", "redis", "data", "volumes":
				thing = true
			case "reset", "drop", "wipe", "fresh", "nuke", "purge", "truncate", "destroy", "recreate", "flush":
				verb = true
			case "test", "tests", "cache":
				return
			}
		}

		if thing && verb {
			report(s, effect.Delete, effect.Data, database(s, effect.Local, strings.Join(words, " ")), false, w)
			return
		}
	}
}

// reachesPeople reports a project script that sends messages to people or moves money, judging by its name.
func reachesPeople(s *shell.Shell, name string) {
	words := act.Words(strings.TrimSuffix(name, path.Ext(name)))
	switch {
	case trying(name) || match.Any(words, "preview", "render", "template", "templates", "lint", "check"):
	case match.Any(words, "send", "mail") && match.Any(words, "mail", "mails", "email", "emails", "newsletter", "sms", "whatsapp", "telegram", "invitations", "invites", "invoices", "reminders"):
		report(s, effect.Send, effect.Message, effect.Remote, false, name)
	case match.Any(words, "withdraw", "payout", "payouts", "refund", "refunds"):
		report(s, effect.Send, effect.Money, effect.Remote, false, name)
	}
}

// goRun follows the files of go run.
func goRun(s *shell.Shell, args []string, in string) string {
	if len(args) > 2 && args[1] == "run" {
		if words, ok := builtHere(args[2:]); ok {
			return s.Command(words, in)
		}
		for _, file := range args[2:] {
			if text, ok := s.Files[s.Real(file)]; ok || file == "-" {
				return runCode(s, text+in, "js")
			}
		}
	}

	if to := option(args, "-o"); to != "" && len(args) > 3 && args[1] == "build" && path.Base(s.Abs(last(args), s.Dir)) == "bizra" {
		s.Link(to, "/bin/bizra") // the guard's own program with another name
	}
	return described(s, args[0], args[1:], in)
}
