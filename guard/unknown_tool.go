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
	rawJSON            string          // all arguments as JSON
	subject            string          // server, name and the arguments that name something
	hasExplicitAction  bool            // an argument says what happens, so the name does not matter
	accountKeys        []string        // arguments that are nothing but a valid account number
	statedLanguages    []string        // see [tool.languages]
	isDeclared         bool            // a declaration says what the tool does
	seenCode           map[string]bool // the texts that were read as code
}

// nameHas reports whether the tool's name has one of the words.
func (t *tool) nameHas(words ...string) bool { return match.Any(t.words, words...) }

// serverHas reports whether the name of the tool's server has one of the words.
func (t *tool) serverHas(words ...string) bool { return match.Any(t.serverWords, words...) }

func (t *tool) anyNameHas(words ...string) bool { return t.nameHas(words...) || t.serverHas(words...) }

// serverIn is like [tool.serverHas], for a list of words such as [storageServers].
func (t *tool) serverIn(list string) bool { return t.serverHas(strings.Fields(list)...) }

var remoteTools = lexicon.List("remote-tools")

// followUnknown examines a tool that the guard does not know. Without guess, a declaration says what the tool does,
// and its name does not.
func followUnknown(sh *shell.Shell, server, name string, in input, declaredVerb string, useName bool) {
	b, err := json.Marshal(in)
	if err != nil {
		return
	}

	t := &tool{
		Shell:       sh,
		server:      server,
		name:        name,
		serverWords: act.Words(strings.ReplaceAll(server, "k8s", "kube")),
		words:       act.Words(name),
		in:          input{},
		rawJSON:     string(b),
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

	sh.SetPart(name + " " + t.placeArguments())
	t.followDeleteOrMove()
	t.followGitTool()
	t.touchTargets()
	if !useName {
		t.ignoreName()
	}

	// A tool that deletes or stops something may ignore a harmless statement.
	if !t.hasExplicitAction || inList(act.Parse(t.name).Verb, "end reset withdraw") {
		t.reportOperation()
	}

	sh.ChargeScan(t.rawJSON)
	t.reportOutwardEffects()
	t.reportAccounts(declaredVerb)
}

// collect gathers the values of nested objects by their keys. depth is the number of JSON texts around the value.
// It returns false if a limit hides a value.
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

// followArgument examines one argument. Its key says whether it is a statement, a command, a program, an address or text.
// Under any other key, the value itself may look like a statement or a command.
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

	name := strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(key))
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

// followCommandWords examines an argument with the words of a command, which may lack the name of the server's program.
func (t *tool) followCommandWords(key string, words []string) {
	if len(words) == 1 {
		words = strings.Fields(words[0])
	}
	if len(words) == 0 {
		return
	}

	t.followPossibleCode(t.in.text(key))
	t.words = append(t.words, act.Words(words[0])...)
	if cli := t.wrappedCLI(); cli != "" && cli != words[0] {
		words = append([]string{cli}, words...)
	}
	t.ReportShown(t.Command(words, ""))
}

// reportDisclosure reports credentials and personal numbers in an argument. It leaves bare account numbers to
// [tool.reportAccounts].
func (t *tool) reportDisclosure(key string, values []string) {
	text := strings.Join(values, "\n")
	isNoAccount := func(value string) bool { return !act.IsAccount(value) }
	switch {
	case t.HasCredential(text):
		t.SetPart(t.name)
		report(t.Shell, effect.Send, effect.Secret, effect.Remote, true, t.server)
	case !secret.HasPersonalID(text):
	case isProse(key) || slices.ContainsFunc(values, isNoAccount):
		t.SetPart(t.name)
		report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
	default:
		t.accountKeys = append(t.accountKeys, key)
	}
}

// reportAccounts evaluates the account numbers in a call by their purpose. A payment needs them, and has a rule of its
// own. Another tool may need one, so a person decides. In an argument that is not for accounts, it is personal data.
func (t *tool) reportAccounts(declaredVerb string) {
	pays := declaredVerb == "pays" ||
		slices.ContainsFunc(t.Findings, func(f shell.Finding) bool { return f.What == effect.Money })
	if pays {
		return
	}

	t.SetPart(t.name)
	for _, key := range t.accountKeys {
		if act.IsAccountArgument(key) {
			report(t.Shell, effect.Send, effect.Data, effect.Remote, true, t.server)
		} else {
			report(t.Shell, effect.Send, effect.Personal, effect.Remote, true, t.server)
		}
	}
}

// isQuestion reports whether the values of an argument are one sentence, and not a statement for a database.
func (t *tool) isQuestion(values []string) bool {
	forDatabase := strings.Contains(strings.ToLower(t.server+t.name), "sql") ||
		t.serverHas("postgres", "db", "database")
	return !forDatabase && len(values) == 1 && sql.IsProse(values[0])
}

// followJoinedAndEach examines values as one text, and each by itself. Otherwise one value could turn the next into a comment.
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

// followByContent examines values that look like a statement or a command, unless the tool only searches for them or stores
// them as text.
func (t *tool) followByContent(key string, values []string) {
	runs := t.nameHas(runningVerbs...)
	runsText := runs && inList(key, "text body content")
	forPeople := isProse(key) && !runsText
	onlyStores := !runs && t.nameHas(strings.Fields(editorWords)...)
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

func (t *tool) isSearch() bool {
	if t.nameHas("sql", "execute", "run") {
		return false
	}
	return t.nameHas(searchingVerbs...)
}

// followStatements examines a text as if the client of a database got it.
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

// wrappedCLI returns the program that the server runs, such as kubectl.
func (t *tool) wrappedCLI() string {
	for _, c := range clis {
		if t.serverHas(c[1:]...) || match.In(c[0], t.words...) {
			return c[0]
		}
	}
	return ""
}

// followCommand examines an argument that the tool runs.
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

// followRequest examines an address that a tool opens, or a request that it sends.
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

// followCode examines code. It reports code that sends cookies or local storage of a web page.
func (t *tool) followCode(text string) {
	if strings.HasPrefix(text, "!") { // a notebook cell that runs a shell command
		t.ReportShown(t.Script(text[1:], ""))
		return
	}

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

// followPaths examines the files in an argument. The tool's name says whether it sends, reads or writes them.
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

// followDeleteOrMove examines tools that delete or move files.
func (t *tool) followDeleteOrMove() {
	// The files of a store are not on this machine, and [tool.reportOperation] judges them.
	if t.serverIn(storageServers) {
		return
	}

	path := t.in.text(append([]string{"target", "target_file", "source", "src"}, pathNames...)...)
	aboutFiles := t.anyNameHas(fileNouns...)
	switch o := act.Parse(t.name); {
	case path == "" || !aboutFiles || strings.Contains(path, "://"):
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

// touchFiles records the values of an argument whose key says that they are files or folders.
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

// touchHosts records the hosts in the arguments, and gives them to the tool's effects, which begin at the index before.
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

// followGitTool examines a tool that is named after a command of git.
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

func inList(word, list string) bool {
	// The first test spares most words the splitting of the list.
	return strings.Contains(list, word) && slices.Contains(strings.Fields(list), word)
}
