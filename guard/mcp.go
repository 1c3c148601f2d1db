package guard

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard/act"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/match"
	"github.com/bizra/bizra/guard/programs"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
	"github.com/bizra/bizra/guard/sql"
)

// tool is a call of a tool that the guard does not know. The guard examines its arguments, and the verb and the noun in
// its name. An argument such as dry_run counts only if it is declared, because the tool may ignore it.
type tool struct {
	*shell.Shell
	server, name string
	host, words  []string // words of server and name
	in           input    // all arguments, including nested ones
	raw          string   // all arguments as JSON
	text         string   // server, name and the arguments that name something
	followed     bool     // an argument says what happens, so the name does not matter
	accounts     []string // arguments that are nothing but a valid account number
}

// remote examines a tool that the guard does not know. Without guess, a declaration says what the tool does, and its
// name does not.
func remote(s *shell.Shell, server, name string, in input, declared string, guess bool) {
	b, err := json.Marshal(in)
	if err != nil {
		return
	}

	t := &tool{
		Shell:  s,
		server: server,
		name:   name,
		host:   act.Words(strings.ReplaceAll(server, "k8s", "kube")),
		words:  act.Words(name),
		in:     input{},
		raw:    string(b),
	}

	t.in.collect("", map[string]any(in), 0)
	t.text = server + " " + name + " " + t.named()
	s.Remote = match.Any(slices.Concat(t.words, t.host), "ssh", "kube", "kubernetes", "kubectl", "pod", "vps") || match.In("remote", t.host...)
	defer t.touchHosts(len(s.Findings))

	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		t.argument(key)
	}

	s.Name(name + " " + t.named())
	t.files()
	t.git()
	t.touchTargets()
	if !guess {
		t.forgetName()
	}
	if !t.followed || isWord(act.Parse(t.name).Verb, "end reset withdraw") { // a tool that deletes or stops something may ignore a harmless statement
		t.operation()
	}

	t.outward()
	t.sendsAccounts(declared)
}

// collect gathers the values of nested objects by their keys. depth is the number of JSON texts around the value.
func (in input) collect(key string, value any, depth int) {
	switch v := value.(type) {
	case string:
		all, _ := in[key].([]any)
		in[key] = append(all, v)
		if depth < decodedDepthMax {
			in.collect(key, decoded(key, v), depth+1)
		}
	case bool, float64:
		if in[key] == nil || v == true {
			in[key] = v
		}
	case []any:
		for _, x := range v {
			in.collect(key, x, depth)
		}
	case map[string]any:
		for _, k := range slices.Sorted(maps.Keys(v)) {
			in.collect(k, v[k], depth)
		}
	}
}

// argument examines one argument. Its key says whether it is a statement, a command, a program, an address or text.
// Under any other key, the value itself may look like a statement or a command.
func (t *tool) argument(key string) {
	values := t.in.list(key)
	if len(values) == 0 {
		return
	}

	all := slices.Concat(t.words, t.host)
	switch kind := strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(key)); {
	case (strings.Contains(kind, "sql") || isWord(kind, "query queries statement statements migration") && !t.searches()) &&
		!t.isQuestion(values) &&
		match.Any(all, "sql", "query", "migration", "execute", "statement", "database", "postgres", "mysql", "db", "run"):
		t.followed = true
		eachAndAll(values, ";\n", func(text string) { t.statements("psql", text) })
		eachAndAll(values, "\n", t.possibleCode)
	case kind == "argv" || kind == "args" || kind == "arguments":
		if len(values) == 1 {
			values = strings.Fields(values[0])
		}
		if len(values) == 0 {
			return
		}

		t.possibleCode(t.in.text(key))
		t.words = append(t.words, act.Words(values[0])...)
		if cli := t.cli(); cli != "" && cli != values[0] {
			values = append([]string{cli}, values...)
		}
		t.Shown(t.Command(values, ""))
	case kind == "script" && match.Any(t.words, "evaluate"):
		eachAndAll(values, "\n", t.program)
	case kind == "text" && match.Any(t.words, "type") && strings.HasSuffix(values[0], "\n"): // possibly into a terminal
		t.Shown(t.Script(values[0], ""))
	case kind == "forward" || kind == "forwardto": // forwards all mail to somebody
		report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
	case (strings.HasSuffix(kind, "command") || isWord(kind, "cmd commands line script input keys shell chars")) && match.Any(all, strings.Fields(runners)...):
		eachAndAll(values, "\n", t.command)
		eachAndAll(values, "\n", t.possibleCode)
	case kind == "url":
		for _, address := range values {
			t.request(address)
		}
	case isWord(kind, "code function expression javascript source cellsource sourcecode pythoncode jscode") && !strings.HasPrefix(values[0], "/"):
		eachAndAll(values, "\n", t.program)
		t.resembles(key, values)
	case isWord(kind, "path paths file files filename filepath uri localpath absolutepath targetfile location attachment attachments"):
		t.path(values)
	default:
		t.resembles(key, values)
		value := strings.Join(values, "\n")
		if t.HasCredential(value) {
			t.Name(t.name)
			report(t.Shell, effect.Send, effect.Secret, effect.Remote, true, t.server)
		} else if secret.Personal(value) {
			if !isProse(key) && !slices.ContainsFunc(values, func(v string) bool { return !act.IsAccount(v) }) {
				t.accounts = append(t.accounts, key)
				return
			}
			t.Name(t.name)
			report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
		}
	}
}

// sendsAccounts judges the account numbers in a call by their purpose. A payment needs them, and has a rule of its own.
// Another tool may need one, so a person decides. In an argument that is not for accounts, it is personal data.
func (t *tool) sendsAccounts(declared string) {
	pays := declared == "pays" ||
		slices.ContainsFunc(t.Findings, func(f shell.Finding) bool { return f.What == effect.Money })
	if pays {
		return
	}

	t.Name(t.name)
	for _, key := range t.accounts {
		if act.ForAccount(key) {
			report(t.Shell, effect.Send, effect.Data, effect.Remote, true, t.server)
		} else {
			report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
		}
	}
}

// isQuestion reports whether the values of an argument are one sentence, and not a statement for a database.
func (t *tool) isQuestion(values []string) bool {
	forDatabase := strings.Contains(strings.ToLower(t.server+t.name), "sql") ||
		match.Any(t.host, "postgres", "db", "database")
	return !forDatabase && len(values) == 1 && sql.IsProse(values[0])
}

// eachAndAll examines values as one text, and each by itself. Otherwise one value could turn the next into a comment.
func eachAndAll(values []string, separator string, examine func(string)) {
	examine(strings.Join(values, separator))
	if len(values) > 1 {
		for _, v := range values {
			examine(v)
		}
	}
}

// runners lists words in the names of tools that run their argument.
const runners = "run exec execute shell terminal command commands process bash cmd eval interact ssh start call aws cli generic tmux send"

// changingSQL matches a text with a whole statement that changes a database. "Drop table support" is not one.
var changingSQL = sync.OnceValue(func() *regexp.Regexp {
	const names = `(if exists )?[^ ;]+(, [^ ;]+)*( cascade| restart identity| with \(force\)| purge)* ?(;|$)`
	return regexp.MustCompile(`(?i)(^|; ?|\*/ ?)((drop (table|database|schema|keyspace|owned by|user|role)|truncate table|(?-i:TRUNCATE|truncate)) ` + names +
		`|delete from [^ ]+( where | ?;|$)|update [^ ]+ set [^ ]+ ?=|alter table .* drop |insert (into|overwrite) |create or replace |match ?\(.* delete |flush(all|db)$)`)
})

// resembles examines values that look like a statement or a command, unless the tool only searches for them or stores
// them as text.
func (t *tool) resembles(key string, values []string) {
	runs := match.Any(t.words, "run", "exec", "execute", "eval", "sql", "query", "shell", "terminal")
	if t.searches() || isProse(key) && !(runs && isWord(key, "text body content")) || !runs && match.Any(t.words, strings.Fields(editors)...) {
		return
	}
	if len(values) > 1 && !strings.Contains(values[0], " ") { // the words of one command
		values = append(values, strings.Join(values, " "))
	}

	for _, v := range values {
		lines := slices.DeleteFunc(strings.Split(v, "\n"), func(l string) bool { return match.HasPrefix(l, "--", "#") })
		switch words := strings.Fields(strings.Join(lines, " ")); {
		case changingSQL().MatchString(strings.Join(words, " ")) && !t.isQuestion(values):
			t.statements("psql", v)
		case strings.HasPrefix(v, "db.") && strings.Contains(v, "("):
			t.statements("mongosh", v)
		case strings.HasPrefix(v, "mutation") && strings.Contains(v, "{"): // GraphQL
			t.Command([]string{"curl", "https://" + t.server + "/graphql", "-d", v}, "")
		case programs.IsCommand(words) && (runs || !isWord(key, "q query")):
			run(t.Shell, input{"command": v}, false)
		default:
			t.possibleCode(v)
		}
	}
}

// codeStart matches a text that begins like a program, after any comments: with an import, a keyword, an assignment
// or a call. A sentence that only mentions code does not.
var codeStart = sync.OnceValue(func() *regexp.Regexp {
	const (
		comments = `^(\s*(#|//).*\n)*\s*`
		keyword  = `(import|require|use|const|let|var|def|class|function|async|await|with|for|if|try)\b|from \S+ import `
		call     = `[\w.:$]*\(|[\w$]+ ?= ?\S|\w+\.\w+ ["']`
	)
	return regexp.MustCompile(comments + `(` + keyword + `|` + call + `)`)
})

// possibleCode examines a value that looks like a program, whatever its argument is called.
func (t *tool) possibleCode(text string) {
	if fenced, found := strings.CutPrefix(text, "```"); found {
		_, text, _ = strings.Cut(fenced, "\n")
	}

	if codeStart().MatchString(text) {
		t.Name(t.name + " " + text)
		t.Shown(programs.Code(t.Shell, text))
	}
}

// editors lists words in the names of tools that only keep text.
const editors = "think thinking sequentialthinking note notes todo todos memory remember issue comment document page review codereview replace edit"

func (t *tool) searches() bool {
	return match.Any(t.words, "search", "grep", "find", "lookup", "ask", "research", "docs", "documentation", "lint", "explain", "translate") && !match.Any(t.words, "sql", "execute", "run")
}

func (t *tool) statements(client, text string) {
	t.Shown(t.Command([]string{client, t.server + " " + t.name, "-c", text}, ""))
}

// clis lists programs, each followed by the words in the names of the MCP servers that run it.
var clis = [...][]string{
	{"kubectl", "kubernetes", "kubectl", "kube"},
	{"terraform", "terraform"},
	{"aws", "aws"},
	{"az", "azure"},
	{"gcloud", "gcloud", "gcp"},
	{"redis-cli", "redis"},
	{"docker", "docker"},
	{"gh", "gh"},
	{"git", "git"},
}

// cli returns the program that the server runs, such as kubectl.
func (t *tool) cli() string {
	for _, c := range clis {
		if match.Any(t.host, c[1:]...) || match.In(c[0], t.words...) {
			return c[0]
		}
	}
	return ""
}

func (t *tool) command(text string) {
	first, _, _ := strings.Cut(text, "\n")
	if start, _, _ := strings.Cut(text, ";"); changingSQL().MatchString(strings.Join(strings.Fields(start), " ")) { // the command is for a database
		t.statements("psql", text)
	}
	if cli := t.cli(); cli != "" && !strings.HasPrefix(text, cli+" ") && !match.Any(t.host, "exec") && act.Parse(first).Verb != "" {
		text = cli + " " + text + " " + strings.Join(t.in.list("resourceType", "resource_type"), " ") + " " + strings.Join(t.in.list("name"), " ")
		if t.in["all"] == true {
			text += " --all"
		}
		if format := t.in.text("output", "outputFormat"); format != "" {
			text += " -o " + format
		}
	}

	t.followed = true
	run(t.Shell, input{"command": text}, false)
}

// request examines an address that a tool opens, or a request that it sends.
func (t *tool) request(address string) {
	words := []string{"curl", address}
	if method := t.in.text("method", "http_method"); method != "" {
		words = append(words, "-X", method)
	}
	if body := t.in.text("body", "data", "payload"); body != "" {
		words = append(words, "-d", body)
	}
	if t.HasCredential(address) {
		report(t.Shell, effect.Send, effect.Secret, effect.Remote, true, address)
	}
	t.Shown(t.Command(words, ""))
}

// program examines code. It reports code that sends cookies or local storage of a web page.
func (t *tool) program(text string) {
	if strings.HasPrefix(text, "!") { // a notebook cell that runs a shell command
		t.Shown(t.Script(text[1:], ""))
		return
	}
	if strings.Contains(text, "document.cookie") || strings.Contains(text, "localStorage") {
		if strings.Contains(text, "fetch(") || strings.Contains(text, "sendBeacon") || strings.Contains(text, ".open(") {
			report(t.Shell, effect.Send, effect.Secret, effect.Remote, true, t.server)
		}
	}

	interpreter := "node"
	option := "-e"
	if match.Any(append(t.words, t.host...), "python", "jupyter", "notebook", "ipython") {
		interpreter = "python3"
		option = "-c"
	}
	t.Shown(t.Command([]string{interpreter, option, text}, ""))
}

func (t *tool) path(paths []string) {
	if match.Any(t.words, "upload", "attach", "send", "share", "drop") && !match.Any(t.words, "get", "list") {
		for _, p := range paths {
			t.Command([]string{"scp", p, "server:"}, "")
		}
		return
	}

	if match.Any(t.words, "info", "stat", "exists", "metadata") && !match.Any(t.words, "read") { // shows no content
		return
	}
	if reads(t.words) || match.Any(t.words, "load", "cat") {
		for _, p := range paths {
			t.Shown(t.Read(p))
		}
	} else if content := t.in.text(contentNames...); content != "" {
		write(t.Shell, paths[0], content)
	}
}

func reads(words []string) bool {
	return match.Any(words, "read", "get", "view", "list", "search", "describe", "show", "fetch", "find")
}

// files examines tools that delete or move files.
func (t *tool) files() {
	if match.Any(t.host, strings.Fields(stores)...) {
		return
	}

	path := t.in.text(append([]string{"target", "target_file", "source", "src"}, pathNames...)...)
	about := match.Any(append(t.words, t.host...), "file", "files", "directory", "folder", "path", "dir", "filesystem", "fs")
	switch o := act.Parse(t.name); {
	case path == "" || !about || strings.Contains(path, "://"):
	case o.Verb == "end" && (!match.Any(t.words, "file", "files") || t.in["recursive"] == true):
		t.Command([]string{"rm", "-r", path}, "")
	case o.Verb == "end":
		t.Command([]string{"rm", path}, "")
	case match.Any(t.words, "move", "rename"):
		t.Command([]string{"mv", path, t.in.text("destination", "dest", "target", "new_path", "to")}, "")
	}
}

// touchTargets records the files, hosts and branches in the arguments, for labels. Unless its name says that it reads,
// the tool may change them.
func (t *tool) touchTargets() {
	for _, url := range urlsIn(t.named()) {
		t.TouchHost(url)
	}

	does := effect.Write
	if reads(t.words) || act.Parse(t.name).Verb == "read" {
		does = effect.Read
	}

	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		if !isProse(key) {
			t.touchFiles(key, does)
		}
	}

	// These are the parameters by which GitHub's API names a repository.
	owner := t.in.text("owner")
	repo := t.in.text("repo")
	var addresses []string
	if owner != "" && repo != "" {
		addresses = []string{"github.com/" + owner + "/" + repo}
		t.Touch(shell.Finding{
			Effect:    effect.Effect{Does: does, What: effect.Service, Where: effect.Remote},
			Addresses: addresses,
		})
	}

	history := effect.Effect{Does: does, What: effect.History, Where: effect.Remote}
	if branches := t.in.list("branch"); len(branches) > 0 {
		t.Touch(shell.Finding{Effect: history, Branches: branches, Addresses: addresses})
	}
}

// touchFiles records the values of an argument whose key says that they are files or folders.
func (t *tool) touchFiles(key string, does effect.Verb) {
	words := act.Words(key)
	if match.Any(words, "output", "out", "destination", "dest") { // also of a tool that reads something else
		does = effect.Write
	}

	for _, name := range t.in.list(key) {
		switch {
		case match.Any(words, "path", "paths", "file", "files", "filename", "filepath", "destination", "dest"):
			t.TouchFile(does, name, false)
		case match.Any(words, "dir", "directory", "folder") && !match.Any(words, "working", "work"):
			t.TouchFile(does, t.Abs(name, t.Dir)+"/"+mark.New(mark.Some, ""), false)
		case isWord(key, "source src") && !strings.Contains(name, "\n"):
			t.TouchOperand(effect.Read, name)
		}
	}
}

// touchHosts records the hosts in the arguments, and gives them to the tool's effects, which begin at the index before.
func (t *tool) touchHosts(before int) {
	var hosts []string
	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		if match.Any(act.Words(key), "host", "hosts", "hostname", "server", "domain", "dsn", "connection") {
			hosts = append(hosts, t.in.list(key)...)
		}
	}

	for _, host := range hosts {
		t.TouchHost(host)
	}
	t.Locate(before, hosts)
}

// git examines a tool that is named after a command of git.
func (t *tool) git() {
	if !isWord(t.name, "git_add git_reset git_push git_clean") {
		return
	}

	words := slices.Concat(t.words, t.in.list("files"))
	if t.in["force"] == true {
		words = append(words, "--force")
	}
	if mode := t.in.text("mode"); mode != "" {
		words = append(words, "--"+mode)
	}
	if branch := t.in.text("branch"); branch != "" {
		words = append(words, "origin", branch)
	}
	t.Command(words, "")
}

func isWord(word, list string) bool { return slices.Contains(strings.Fields(list), word) }
