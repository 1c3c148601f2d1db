package guard

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/internal/programs"
	"github.com/bizra/bizra/guard/internal/sql"
	"github.com/bizra/bizra/guard/internal/work"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/secret"
	"github.com/bizra/bizra/guard/shell"
)

// tool is a call of a tool that the guard does not know. The guard examines its arguments, and the verb and the noun in
// its name. An argument such as dry_run counts only if it is declared, because the tool may ignore it.
type tool struct {
	*shell.Shell
	server, name       string
	serverWords, words []string        // words of server and name
	in                 input           // all arguments, including nested ones
	nested             map[string]any  // all arguments, as they were given
	rawJSON            string          // all arguments as JSON
	subject            string          // server, name and the arguments that name something
	hasExplicitAction  bool            // an argument has SQL or a command, which outweighs the name
	accountKeys        []string        // arguments that contain only valid account numbers
	stated             []string        // see [tool.languages]
	isDeclared         bool            // a declaration says what the tool does
	isDeclaredToPay    bool            // and that is to pay
	seenCode           map[string]bool // the texts that were read as code
}

// nameHas reports whether the tool's name has one of the words.
func (t *tool) nameHas(words ...string) bool { return match.Any(t.words, words...) }

// serverHas reports whether the name of the tool's server has one of the words.
func (t *tool) serverHas(words ...string) bool { return match.Any(t.serverWords, words...) }

// anyNameHas reports whether the name of the tool or of its server has one of the words.
func (t *tool) anyNameHas(words ...string) bool { return t.nameHas(words...) || t.serverHas(words...) }

// serverIn is like [tool.serverHas], for a space-separated list such as [storageServers].
func (t *tool) serverIn(list string) bool { return t.serverHas(strings.Fields(list)...) }

var remoteTools = lexicon.List("remote-tools")

// followUnknown reports the effects of an unknown tool, based on its arguments and its name. declaredVerb is what its
// declaration says that it does, or "". If useName is false, only the arguments count.
func followUnknown(sh *shell.Shell, server, name string, in input, declaredVerb string, useName bool) {
	b, err := json.Marshal(in)
	if err != nil {
		return
	}

	t := &tool{
		isDeclaredToPay: declaredVerb == "pays",
		Shell:           sh,
		server:          server,
		name:            name,
		serverWords:     act.Words(strings.ReplaceAll(server, "k8s", "kube")),
		words:           act.Words(name),
		in:              input{},
		nested:          in,
		rawJSON:         string(b),
	}

	if !t.in.collect("", map[string]any(in), 0) {
		sh.ReportUnfollowed("the JSON in its arguments is too deeply nested")
	}
	t.isDeclared = declaredVerb != ""
	t.subject = server + " " + name + " " + t.placeArguments()
	sh.Remote = t.anyNameHas(remoteTools...) || t.serverHas("remote")
	defer t.touchHosts(len(sh.Findings))

	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		sh.Spend(len(key) + work.ItemCost*len(t.words))
		t.followArgument(key)
	}

	sh.SetPart(name + " " + t.shownArguments())
	t.followDeleteOrMove()
	t.followGitTool()
	t.touchTargets()
	if !useName {
		t.ignoreName()
	}

	// An explicit statement or command normally says all that the tool does. But a tool that is named for deleting,
	// resetting or stopping something may ignore a harmless one.
	if !t.hasExplicitAction || inList(act.Parse(t.name).Verb, "end reset withdraw") {
		t.reportOperation()
	}

	sh.ChargeScan(t.rawJSON)
	t.reportOutwardEffects()
	t.reportAccounts(declaredVerb)
}

// collect flattens a value into in: it adds every nested string, number and boolean under its innermost key. It also
// decodes JSON inside strings, and depth counts those levels. It returns false if the depth limit hides a value.
func (in input) collect(key string, value any, depth int) (complete bool) {
	complete = true
	switch v := value.(type) {
	case string:
		all, _ := in[key].([]any)
		in[key] = append(all, v)
		if inner := decodeEmbeddedJSON(key, v); inner != nil {
			return depth < decodedDepthMax && in.collect(key, inner, depth+1)
		}
	case bool, float64:
		// If a key occurs several times, true wins.
		if in[key] == nil || v == true {
			in[key] = v
		}
	case []any:
		for _, x := range v {
			complete = in.collect(key, x, depth) && complete
		}
	case map[string]any:
		for _, k := range slices.Sorted(maps.Keys(v)) {
			complete = in.collect(k, v[k], depth) && complete
		}
	}
	return complete
}

// followArgument follows one argument as SQL, a command, code, a URL or a path, depending on its key. If the key says
// nothing, the value's content decides.
func (t *tool) followArgument(key string) {
	const (
		codeKeys = "code function expression javascript source cellsource sourcecode pythoncode jscode"
		pathKeys = `path paths file files filename filepath uri localpath absolutepath targetfile location attachment
			attachments`
	)

	values := t.in.list(key)
	if len(values) == 0 {
		return
	}

	name := flatName(key)
	switch {
	case t.takesSQL(name) && !t.isQuestion(values):
		t.hasExplicitAction = true
		t.followJoinedAndEach(values, ";\n", func(text string) { t.followStatements("psql", text) })
		t.followJoinedAndEach(values, "\n", t.followPossibleCode)
	case name == "argv" || name == "args" || name == "arguments":
		t.followCommandWords(key, values)
	case name == "script" && t.nameHas("evaluate"):
		t.followJoinedAndEach(values, "\n", t.followCode)
	case name == "text" && t.nameHas("type") && strings.HasSuffix(values[0], "\n"):
		// The tool may type this line into a terminal.
		t.ReportShown(t.Script(values[0], ""))
	case name == "forward" || name == "forwardto":
		// The tool forwards all mail to somebody.
		report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
	case t.takesCommand(name) && inList(name, "script input") && t.statesCode():
		// The script is in the stated language, but the tool may run it in a shell anyway.
		t.followJoinedAndEach(values, "\n", t.followCode)
		t.followJoinedAndEach(values, "\n", t.followPossibleScript)
	case t.takesCommand(name):
		t.followJoinedAndEach(values, "\n", t.followCommand)
		t.followJoinedAndEach(values, "\n", t.followPossibleCode)
	case name == "url":
		for _, address := range values {
			t.followRequest(address)
		}
	case inList(name, codeKeys) && !strings.HasPrefix(values[0], "/"):
		t.followJoinedAndEach(values, "\n", t.followCode)
		t.followByContent(key, values)
	case inList(name, pathKeys):
		t.followPaths(values)
	default:
		t.followByContent(key, values)
		t.reportDisclosure(key, values)
	}
}

var sqlTools = lexicon.List("sql-tools")

// takesSQL reports whether both an argument's key and the tool's name suggest a statement for a database.
func (t *tool) takesSQL(key string) bool {
	isQuery := inList(key, "query queries statement statements migration") && !t.isSearch()
	if !isQuery && !strings.Contains(key, "sql") {
		return false
	}
	return t.anyNameHas(sqlTools...)
}

// takesCommand reports whether both an argument's key and the tool's name suggest a command.
func (t *tool) takesCommand(key string) bool {
	namesCommand := strings.HasSuffix(key, "command") || inList(key, "cmd commands line script input keys shell chars")
	return namesCommand && t.anyNameHas(strings.Fields(runnerWords)...)
}

// followCommandWords follows an argument such as argv, which has the words of one command.
func (t *tool) followCommandWords(key string, words []string) {
	if len(words) == 1 {
		words = strings.Fields(words[0])
	}
	if len(words) == 0 {
		return
	}

	t.followPossibleCode(t.in.text(key))
	t.words = append(t.words, act.Words(words[0])...)

	// A server that wraps a program such as kubectl may get only that program's arguments.
	if cli := t.wrappedCLI(); cli != "" && cli != words[0] {
		words = append([]string{cli}, words...)
	}
	t.ReportShown(t.Command(words, ""))
}

// reportDisclosure reports that an argument sends a credential or a personal ID to the tool's server.
func (t *tool) reportDisclosure(key string, values []string) {
	text := strings.Join(values, "\n")
	isNoAccount := func(value string) bool { return !act.IsAccount(value) }
	switch {
	case t.HasCredential(text) && !t.isMandate(key, text):
		t.SetPart(t.name)
		report(t.Shell, effect.Send, effect.Secret, effect.Remote, true, t.server)
	case !secret.HasPersonalID(text): // nothing sensitive
	case isProse(key) || slices.ContainsFunc(values, isNoAccount):
		t.SetPart(t.name)
		report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
	default:
		// The values are bare account numbers, which [tool.reportAccounts] evaluates by their purpose.
		t.accountKeys = append(t.accountKeys, key)
	}
}

// isMandate reports whether an argument of a paying tool is the customer's signed consent, which is a web token.
func (t *tool) isMandate(key, text string) bool {
	isWebToken := func(found secret.Credential) bool { return found.Kind == "web token" }
	return t.isDeclaredToPay && slices.Contains(act.Words(key), "mandate") && !secret.ContainsExcept(text, isWebToken)
}

// reportAccounts reports the arguments with bare account numbers that [tool.reportDisclosure] has collected.
func (t *tool) reportAccounts(declaredVerb string) {
	// A payment needs account numbers, and has a rule of its own.
	pays := declaredVerb == "pays" ||
		slices.ContainsFunc(t.Findings, func(f shell.Finding) bool { return f.What == effect.Money })
	if pays {
		return
	}

	t.SetPart(t.name)
	for _, key := range t.accountKeys {
		// Another tool may need an account number too, so a person decides. In an argument that is not meant for one,
		// it is personal data.
		if act.IsAccountArgument(key) {
			report(t.Shell, effect.Send, effect.Data, effect.Remote, true, t.server)
		} else {
			report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
		}
	}
}

// isQuestion reports whether an argument is a single English sentence rather than SQL. That is never assumed for a tool
// that is named after a database.
func (t *tool) isQuestion(values []string) bool {
	forDatabase := strings.Contains(strings.ToLower(t.server+t.name), "sql") ||
		t.serverHas("postgres", "db", "database")
	return !forDatabase && len(values) == 1 && sql.IsProse(values[0])
}

// followJoinedAndEach calls examine with the joined values, and then with each value by itself. Joined, one value could
// turn the next into a comment.
func (t *tool) followJoinedAndEach(values []string, separator string, examine func(string)) {
	examine(t.Join(values, separator))
	if len(values) > 1 {
		for _, v := range values {
			examine(v)
		}
	}
}

// runnerWords lists words in the names of tools that run their argument.
var runnerWords = lexicon.Text("runners")

// changingSQL matches a text with a whole statement that changes a database. "Drop table support" is not one.
var changingSQL = sync.OnceValue(func() *regexp.Regexp {
	const names = `(if exists )?[^ ;]+(, [^ ;]+)*( cascade| restart identity| with \(force\)| purge)* ?(;|$)`
	const drops = `drop (table|database|schema|keyspace|owned by|user|role)|truncate table|(?-i:TRUNCATE|truncate)`
	return regexp.MustCompile(`(?i)(^|; ?|\*/ ?)((` + drops + `) ` + names +
		`|delete from [^ ]+( where | ?;|$)|update [^ ]+ set [^ ]+ ?=|alter table .* drop |insert (into|overwrite) ` +
		`|create or replace |match ?\(.* delete |flush(all|db)$)`)
})

var runningVerbs = lexicon.List("running-verbs")

// followByContent follows the values of an argument that look like SQL, a MongoDB call, a GraphQL mutation, a shell
// command or code.
func (t *tool) followByContent(key string, values []string) {
	runs := t.nameHas(runningVerbs...)
	runsText := runs && inList(key, "text body content")
	forPeople := isProse(key) && !runsText
	onlyStores := !runs && t.nameHas(strings.Fields(editorWords)...)
	// Text that the tool only searches for, shows to people or stores is not executed.
	if t.isSearch() || forPeople || onlyStores {
		return
	}
	if len(values) > 1 && !strings.Contains(values[0], " ") { // the words of one command
		values = append(values, strings.Join(values, " "))
	}

	for _, v := range values {
		lines := slices.DeleteFunc(strings.Split(v, "\n"), func(l string) bool { return match.HasPrefix(l, "--", "#") })
		switch words := strings.Fields(strings.Join(lines, " ")); {
		case changingSQL().MatchString(strings.Join(words, " ")) && !t.isQuestion(values):
			t.followStatements("psql", v)
		case strings.HasPrefix(v, "db.") && strings.Contains(v, "("):
			t.followStatements("mongosh", v)
		case strings.HasPrefix(v, "mutation") && strings.Contains(v, "{"): // GraphQL
			t.FollowAs("curl", "https://"+t.server+"/graphql", "-d", v)
		case programs.IsCommand(words) && (runs || !inList(key, "q query")):
			followShellCommand(t.Shell, input{"command": v}, false)
		default:
			t.followPossibleCode(v)
		}
	}
}

// codeStart matches a text that begins like a program, after any comments: with an import, a keyword, an assignment
// or a call. A sentence that only mentions code does not.
var codeStart = sync.OnceValue(func() *regexp.Regexp {
	const (
		comments = `^(\s*(#|//).*\n)*\s*`
		keyword  = `(import|require|use|const|let|var|def|class|function|async|await|with|for|if|try)\b` +
			`|from \S+ import `
		call = `[\w.:$]*\(|[\w$]+ ?= ?\S|\w+\.\w+ ["']`
	)
	return regexp.MustCompile(comments + `(` + keyword + `|` + call + `)`)
})

// followPossibleCode examines a value that looks like a program, whatever its argument is called.
func (t *tool) followPossibleCode(text string) {
	t.Spend(len(text))

	languages := t.languages()
	if fenced, found := strings.CutPrefix(text, "```"); found {
		var info string
		info, text, _ = strings.Cut(fenced, "\n")
		if lang := languageNamed(info); lang != "" && lang != shellLanguage {
			languages = append(languages, lang)
		}
	}

	if codeStart().MatchString(text) {
		t.SetPart(t.name + " " + text)
		t.followInLanguages(text, languages)
	}
}

// editorWords lists words in the names of tools that only keep text.
var editorWords = lexicon.Text("editors")

var searchingVerbs = lexicon.List("searching-verbs")

// isSearch reports whether the tool's name says that it searches, and not that it executes a query.
func (t *tool) isSearch() bool {
	if t.nameHas("sql", "execute", "run") {
		return false
	}
	return t.nameHas(searchingVerbs...)
}

// followStatements follows a text as if it were passed to a database client such as psql. The names of the server and
// the tool stand in for the database's name.
func (t *tool) followStatements(client, text string) {
	t.Spend(len(t.subject))

	t.ReportShown(t.FollowAs(client, t.server+" "+t.name, "-c", text))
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

// wrappedCLI returns the program that the tool wraps, such as kubectl, based on its name or its server's. It returns ""
// if there is none.
func (t *tool) wrappedCLI() string {
	for _, c := range clis {
		if t.serverHas(c[1:]...) || match.In(c[0], t.words...) {
			return c[0]
		}
	}
	return ""
}

// followCommand follows an argument that the tool runs as a command.
func (t *tool) followCommand(text string) {
	t.Spend(len(t.subject))

	// The command may be one for a database.
	start, _, _ := strings.Cut(text, ";")
	if changingSQL().MatchString(strings.Join(strings.Fields(start), " ")) {
		t.followStatements("psql", text)
	}

	// A server for a program such as kubectl may get only the verb here, and the rest in other arguments.
	first, _, _ := strings.Cut(text, "\n")
	cli := t.wrappedCLI()
	lacksProgram := cli != "" && !strings.HasPrefix(text, cli+" ") && !t.serverHas("exec")
	if lacksProgram && act.Parse(first).Verb != "" {
		kinds := strings.Join(t.in.list("resourceType", "resource_type"), " ")
		names := strings.Join(t.in.list("name"), " ")
		text = cli + " " + text + " " + kinds + " " + names
		if t.in["all"] == true {
			text += " --all"
		}
		if format := t.in.text("output", "outputFormat"); format != "" {
			text += " -o " + format
		}
	}

	t.hasExplicitAction = true
	followShellCommand(t.Shell, input{"command": text}, false)
}

// followRequest follows a URL argument as the equivalent curl command, with the method and body from the other
// arguments.
func (t *tool) followRequest(address string) {
	t.Spend(len(t.rawJSON))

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
	t.ReportShown(t.FollowAs(words...))
}

// followCode follows an argument that the tool runs as a program, in each language that the call states.
func (t *tool) followCode(text string) {
	if strings.HasPrefix(text, "!") { // a notebook cell that runs a shell command
		t.ReportShown(t.Script(text[1:], ""))
		return
	}

	// Browser code that reads cookies or local storage and makes a request may leak them.
	readsStorage := match.Contains(text, "document.cookie", "localStorage")
	if readsStorage && match.Contains(text, "fetch(", "sendBeacon", ".open(") {
		report(t.Shell, effect.Send, effect.Secret, effect.Remote, true, t.server)
	}

	languages := t.languages()
	if slices.Contains(languages, shellLanguage) {
		t.hasExplicitAction = true
		followShellCommand(t.Shell, input{"command": text}, false)
	}
	if t.statesCode() || len(languages) == 0 {
		t.SetPart(t.name + " " + text)
		t.followInLanguages(text, languages)
		t.ReportAbout(effect.UnknownProgram(), "") // code can do more than the guard finds
	}
}

// followPaths reports that the tool sends, reads or writes the files in a path argument. Its name says which.
func (t *tool) followPaths(paths []string) {
	if t.nameHas("upload", "attach", "send", "share", "drop") && !t.nameHas("get", "list") {
		for _, p := range paths {
			t.FollowAs("scp", p, "server:")
		}
		return
	}

	if t.nameHas("info", "stat", "exists", "metadata") && !t.nameHas("read") { // shows no content
		return
	}
	if hasReadingVerb(t.words) || t.nameHas("load", "cat") {
		for _, p := range paths {
			t.ReportShown(t.Read(p))
		}
	} else if content := t.in.text(contentNames...); content != "" {
		followWrite(t.Shell, paths[0], content)
	}
}

var readingVerbs = append(lexicon.List("reading-verbs"), lexicon.List("showing-verbs")...)

func hasReadingVerb(words []string) bool {
	return match.Any(words, readingVerbs...)
}

var fileNouns = lexicon.List("file-nouns")

// followDeleteOrMove follows a tool that deletes or moves local files as the equivalent rm or mv command.
func (t *tool) followDeleteOrMove() {
	// The files of a storage service are not on this machine. [tool.reportOperation] classifies those calls.
	if t.serverIn(storageServers) {
		return
	}

	path := t.in.text(append([]string{"target", "target_file", "source", "src"}, pathNames...)...)
	aboutFiles := t.anyNameHas(fileNouns...)
	switch o := act.Parse(t.name); {
	case path == "" || !aboutFiles || strings.Contains(path, "://"): // no local file
	case o.Verb == "end" && (!t.nameHas("file", "files") || t.in["recursive"] == true):
		t.FollowAs("rm", "-r", path)
	case o.Verb == "end":
		t.FollowAs("rm", path)
	case t.nameHas("move", "rename"):
		t.FollowAs("mv", path, t.in.text("destination", "dest", "target", "new_path", "to"))
	}
}

// touchTargets records the files, hosts and branches in the arguments, for labels. Unless its name says that it reads,
// the tool may change them.
func (t *tool) touchTargets() {
	for _, url := range urlsIn(t.shortArguments()) {
		t.TouchHost(url)
	}

	does := effect.Write
	if hasReadingVerb(t.words) || act.Parse(t.name).Verb == "read" {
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

var fileKeys = lexicon.List("file-keys")

// touchFiles records the values of an argument whose key says that they are files or directories.
func (t *tool) touchFiles(key string, does effect.Verb) {
	words := act.Words(key)
	if match.Any(words, "output", "out", "destination", "dest") { // also of a tool that reads something else
		does = effect.Write
	}

	for _, name := range t.in.list(key) {
		t.Spend(len(key))
		switch {
		case match.Any(words, fileKeys...):
			t.TouchFile(does, name, false)
		case match.Any(words, "dir", "directory", "folder") && !match.Any(words, "working", "work"):
			t.TouchFile(does, t.Abs(name, t.Dir)+"/"+mark.New(mark.Some, ""), false)
		case inList(key, "source src") && !strings.Contains(name, "\n"):
			t.TouchOperand(effect.Read, name)
		}
	}
}

var hostKeys = lexicon.List("host-keys")

// touchHosts records the hosts that the arguments name, and adds them to the tool's findings, which begin at the index
// firstFinding.
func (t *tool) touchHosts(firstFinding int) {
	var hosts []string
	for _, key := range slices.Sorted(maps.Keys(t.in)) {
		if match.Any(act.Words(key), hostKeys...) {
			hosts = append(hosts, t.in.list(key)...)
		}
	}

	for _, host := range hosts {
		t.TouchHost(host)
	}
	t.AddAddresses(firstFinding, hosts)
}

// followGitTool follows a tool such as git_push as the equivalent git command.
func (t *tool) followGitTool() {
	if !inList(t.name, "git_add git_reset git_push git_clean") {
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
	t.FollowAs(words...)
}

// inList reports whether a space-separated list contains a word.
func inList(word, list string) bool {
	// The first test spares most words the splitting of the list.
	return strings.Contains(list, word) && slices.Contains(strings.Fields(list), word)
}
