package code

import (
	"cmp"
	"encoding/base64"
	"encoding/hex"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/internal/work"
	"github.com/bizra/bizra/guard/mark"
)

// callList maps functions and methods to actions, by the last part of their names. Each line begins with an action:
// "same" returns the first argument, or the object, and "joinPath" returns the arguments joined to a path.
const callList = `
same str String repr abspath realpath resolve normpath dumps stringify dict list sorted strip trim toString to_s
same decode encode splitlines split readlines text absolute expand_path items entries to_h inspect copy glob iglob
same rstrip chomp json_encode expanduser iterdir children listdir readdirSync
joinPath Path PurePath join joinpath catfile
home homedir home user_home_dir
getenv fetch_env getenv
temporary mkdtemp mkdtempSync mktmpdir TemporaryDirectory gettempdir tmpdir sys_get_temp_dir tmpname
read readFileSync readFile read_text read_bytes file_get_contents readTextFile readTextFileSync dotenv_values slurp
read ReadFile read_to_string ReadAllText
write writeFileSync writeFile write_text write_bytes file_put_contents appendFileSync appendFile writeTextFile
write WriteFile outputFileSync
open openSync open fopen createWriteStream
unlink remove unlink unlinkSync rm rm_f removeFile Remove remove_file rmdir
move rename move renameSync moveSync
copyFile copyfile copy2 copytree copyFile copyFileSync cp cpSync copySync copy_file cp_r CopyFile
removeTree rmdirSync rmtree rmSync rimraf rm_rf rm_r remove_dir_all remove_entry_secure remove_entry remove_tree
removeTree removedirs emptyDirSync emptyDir removeSync RemoveAll deleteDirectory del deleteRecursively
run system popen Popen check_output check_call getoutput getstatusoutput execSync execFileSync execFile spawn
run spawnSync shell_exec passthru exec proc_open capture2 capture2e capture3 create_subprocess_shell
run create_subprocess_exec execa execaSync execaCommand execvp execv execl execlp Command command
show print_r print puts echo p pp log error info warn debug dir table say var_dump printf Println Printf pprint
send fetch urlopen Request post put patch post_form sendto request urlretrieve sendmail send_message sendMail curl
decode b64decode atob base64_decode decode64 fromhex unhexlify decode_base64 from strict_decode64
evaluate eval instance_eval Function runInThisContext runInNewContext
character chr fromCharCode fromCodePoint
database execute query executescript executemany raw unsafe $executeRawUnsafe $queryRawUnsafe do statement select
emptyTable delete_all destroy_all deleteMany delete_many truncate dropDatabase drop_database dropCollection
emptyTable drop_collection drop_all dropAllTables drop drop_table delete flushall flushdb flushAll flushDb sync
emptyTable remove_all
`

// calls returns callList as a map.
var calls = sync.OnceValue(func() map[string]string {
	all := make(map[string]string, 250)
	for line := range strings.Lines(callList) {
		words := strings.Fields(line)
		for i := 1; i < len(words); i++ {
			all[words[i]] = words[0]
		}
	}
	return all
})

// frameworks lists the calls with which an application runs its own tool.
var frameworks = map[string]string{
	"Artisan.call":            "artisan",
	"Artisan.queue":           "artisan",
	"call_command":            "manage.py",
	"management.call_command": "manage.py",
}

func firstText(args []value) string {
	if len(args) == 0 {
		return ""
	}
	return args[0].text
}

func lastMember(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// valueOfName returns the value of a name. If it is the name of the whole environment, the value contains all
// variables.
func (p *program) valueOfName(name string, v value) value {
	switch name {
	case "process.env", "os.environ", "ENV", "_ENV", "_SERVER":
		return value{text: mark.Environment()}
	}
	return v
}

// evalIndex evaluates v[index].
func (p *program) evalIndex(name string, v value, index []value) value {
	if len(index) == 0 {
		return v
	}

	switch name {
	case "process.env", "os.environ", "environ", "ENV", "_ENV", "_SERVER":
		return p.call("getenv", value{}, index[:1])
	}
	return p.evalElement(v, index[0].text)
}

func (p *program) evalMember(name string, v value) value {
	switch lastMember(name) {
	case "length", "size", "status", "name", "ok":
		return unknownValue()
	case "home":
		return value{text: p.Env("HOME"), file: p.Env("HOME")}
	}
	return v
}

// callOnce is one round of [program.call].
func (p *program) callOnce(name string, receiver value, args []value) value {
	var first value
	if len(args) > 0 {
		first = args[0]
	}

	// A function works on the path in its first argument, and a method on that of its object.
	object := receiver.file
	if len(args) > 0 && first.key == "" {
		object = first.text
	}

	function := lastMember(name)
	if name == "os.replace" { // other functions of that name change strings
		function = "rename"
	}
	if match.In(name, "File.write", "File.binwrite", "IO.write") { // others write to a file that is open
		function = "writeFile"
	}
	if !strings.Contains(function, "close") {
		p.markWritten(function, receiver, args)
	}

	if result, ok := p.followListMethod(name, receiver, args); ok {
		return result
	}

	switch calls()[function] {
	case "same":
		return p.followPassThrough(name, receiver, args)
	case "joinPath":
		return p.joinPath(function, receiver, args)
	case "home":
		return value{text: p.Env("HOME"), file: p.Env("HOME")}
	case "getenv":
		if len(args) == 0 {
			return value{text: mark.Environment()}
		}
		return value{text: p.Env(first.text)}
	case "temporary":
		return value{text: "/tmp/t", file: "/tmp/t"}
	case "read":
		if function == "dotenv_values" && len(args) == 0 {
			return value{text: p.Read(".env")}
		}
		return value{text: p.Read(object)}
	case "open":
		if receiver.file != "" && (len(args) == 0 || len(args[0].text) < 4) { // path.open("w")
			args = append([]value{receiver}, args...)
		}
		return p.followOpen(name, args)
	case "decode":
		return evalDecode(function, first, args)
	case "character":
		return fromCodePoints(args)
	case "show":
		p.Print(p.joinTexts(args))
	case "evaluate":
		p.Code(first.text)
	case "write":
		if len(args) == 1 {
			p.Write(receiver.file, first.text)
		} else if len(args) > 1 {
			p.Write(first.text, args[1].text)
		}
	default:
		return p.followMutation(name, function, receiver, args, object)
	}

	return unknownValue()
}

// followPassThrough follows a function whose result is much like its first argument or its object, such as str or
// strip.
func (p *program) followPassThrough(name string, receiver value, args []value) value {
	function := lastMember(name)
	switch {
	case strings.HasPrefix(name, "re."):
		return unknownValue()
	case function == "copy" && len(args) > 1 && match.HasPrefix(name, "shutil.", "fs", "FileUtils.", "File."):
		return p.followMutation(name, "copyfile", receiver, args, "")
	case len(args) == 0 || mark.Has(receiver.text, mark.Secrets, mark.Token) || receiver.file != "":
		return receiver
	}

	result := args[0]
	if function == "expanduser" && strings.HasPrefix(result.text, "~") {
		result.text = p.Env("HOME") + result.text[1:]
	}
	result.file = result.text
	return result
}

// fromCodePoints returns the text that has the given code points. It leaves out those from which a mark could be
// forged.
func fromCodePoints(args []value) value {
	var b strings.Builder
	for _, a := range args {
		if n, err := strconv.Atoi(a.text); err == nil && n > 0 && n < int(mark.Unset) {
			b.WriteRune(rune(n))
		}
	}
	return value{text: b.String()}
}

// followMutation follows calls that change something.
func (p *program) followMutation(name, function string, receiver value, args []value, object string) value {
	switch calls()[function] {
	case "unlink", "removeTree":
		p.followRemove(name, function, receiver, args, object)
	case "move":
		p.followMove(name, receiver, args)
	case "copyFile":
		if len(args) > 1 && !args[0].isList && firstText(args) != "" && args[1].text != "" {
			p.Command([]string{"cp", "--", args[0].text, args[1].text})
		}
	case "run":
		output := p.runCommand(name, function, args)
		if function == "system" {
			p.printSecrets(output, args)
		}
		return value{text: output}
	case "send":
		p.reportRequest(name, args)
		return value{text: mark.New(mark.Download, "")}
	case "database":
		if name == "os.execute" {
			return value{text: p.runCommand(name, function, args)}
		}
		if len(args) > 0 {
			p.SQL(args[0].text)
		}
	case "emptyTable":
		// Both a table and a file can be truncated.
		hasPathAndSize := name == function && len(args) > 1
		onFile := receiver.file != "" || isFile(name, receiver) || strings.HasPrefix(name, "File.") || hasPathAndSize
		if function == "truncate" && onFile {
			p.Write(cmp.Or(receiver.file, object), "")
			return unknownValue()
		}
		p.reportDeleteAll(name, function, args)
	default:
		return p.followByReceiver(name, function, receiver, args)
	}
	return unknownValue()
}

// followRemove follows a call that deletes files. A function named remove may also work on a list or a database.
func (p *program) followRemove(name, function string, receiver value, args []value, object string) {
	switch {
	case function == "remove" && strings.HasPrefix(name, "db") && isEmptyFilter(args):
		p.Empty(name)
		return
	case name == "remove" && p.lang != "perl",
		strings.HasPrefix(name, "list."),
		function == "remove" && !isFile(name, receiver):
		return
	}

	hasOptions := match.In(function, "rm", "remove") && len(args) > 1
	tree := calls()[function] == "removeTree" || hasOptions

	files := append([]value{{text: object}}, args[min(1, len(args)):]...)
	for _, file := range files {
		isPath := file.text != "" && file.key == "" && !file.isList
		if isPath && !mark.Has(file.text, mark.Unknown, mark.Some) {
			p.Delete(file.text, tree)
		}
	}
}

// followMove follows a call that may rename a file.
func (p *program) followMove(name string, receiver value, args []value) {
	paths := textsOf(args)
	if len(args) == 1 && receiver.file != "" { // path.rename(to)
		paths = []string{receiver.file, args[0].text}
	}

	movesFile := isFile(name, receiver) || receiver.file != "" || strings.HasSuffix(name, "Sync") ||
		match.HasPrefix(name, "shutil.", "File.")
	if len(paths) == 2 && movesFile {
		p.Command(append([]string{"mv", "--"}, paths...))
	}
}

// followByReceiver follows calls whose meaning depends on their object.
func (p *program) followByReceiver(name, function string, receiver value, args []value) value {
	switch {
	case name == "File.new" && len(args) > 1:
		return p.followOpen(name, args)
	case match.In(name, "os.Create", "File.create", "fs.truncateSync", "fs.ftruncateSync"):
		p.Write(firstText(args), "")
		return value{file: firstText(args)}
	case function == "config" && (strings.Contains(name, "dotenv") || strings.Contains(receiver.text, "dotenv")):
		return value{text: p.Read(".env")}
	case frameworks[name] != "" && len(args) > 0:
		command := append([]string{frameworks[name]}, strings.Fields(p.joinTexts(args))...)
		return value{text: p.Command(command)}
	case match.In(function, "run", "call") && strings.HasPrefix(name, "subprocess"):
		return value{text: p.runCommand(name, function, args)}
	case function == "get":
		return p.followGet(name, receiver, args)
	case function == "read" && len(args) > 0 && match.HasPrefix(name, "File", "IO"):
		return value{text: p.Read(args[0].text)}
	case match.In(function, "read", "require", "filter", "slice"):
		return receiver
	}

	// These names are only hints, so the call counts as an unfamiliar one too.
	switch {
	case function == "dump" && len(args) > 1 && args[1].file != "":
		p.Write(args[1].file, args[0].text)
	case function == "connect" && strings.HasPrefix(name, "s."), function == "create_connection":
		p.connected = true
	case match.In(function, "write", "end", "send"):
		p.writeToStream(name, receiver, args)
	}
	return p.followUnknownCall(function, receiver, args)
}

// followGet follows a call that reads a variable, downloads something, or returns an element of its object.
func (p *program) followGet(name string, receiver value, args []value) value {
	switch {
	case (strings.Contains(name, "environ") || name == "ENV.get") && len(args) > 0:
		return value{text: p.Env(args[0].text)}
	case strings.HasPrefix(firstText(args), "http") || match.HasPrefix(name, "http", "requests", "axios"):
		p.reportRequest(name, args)
		return value{text: mark.New(mark.Download, "")}
	}
	return receiver
}

// writeToStream follows a write to the body of a request, to the terminal or to an open file.
func (p *program) writeToStream(name string, stream value, args []value) {
	switch {
	case mark.Has(stream.text, mark.Download):
		p.Send("https://…", p.joinTexts(args))
	case match.Contains(name, "stdout", "stderr"):
		p.Print(p.joinTexts(args))
	case stream.file != "" && len(args) > 0:
		p.Write(stream.file, args[0].text)
	}
}

var hidingFunctions = lexicon.List("hiding-functions")

// followUnknownCall follows a call of an unknown function. What it computes from a secret is a secret too.
func (p *program) followUnknownCall(function string, receiver value, args []value) value {
	secret, hasSecret := mark.First(p.joinTexts(args), mark.Secrets)
	hidesInput := match.In(function, hidingFunctions...)
	if hasSecret && !hidesInput {
		return value{text: secret.String()}
	}
	if onlyCompares(function) {
		return unknownValue()
	}

	// Some methods change their object, as path.touch() does.
	paths := textsOf(args)
	if match.In(function, "touch", "chmod", "mkdir", "symlink_to", "hardlink_to", "truncate", "flock", "lockf") {
		paths = append(paths, receiver.file)
	}
	p.Unfamiliar(function, paths)
	return unknownValue()
}

var comparingFunctions = lexicon.List("comparing-functions")

// onlyCompares reports whether a function only compares or searches its arguments.
func onlyCompares(function string) bool {
	lower := strings.ToLower(function)
	return match.Contains(lower, comparingFunctions...)
}

// isFile distinguishes calls that remove a file from calls that remove an element.
func isFile(name string, v value) bool {
	return match.HasPrefix(name, "os.", "fs", "Deno", "FileUtils") || strings.Contains(v.text, "/")
}

// joinTexts joins the texts of values and their elements.
func (p *program) joinTexts(args []value) string {
	var b strings.Builder
	var add func(list []value)
	add = func(list []value) {
		for _, v := range list {
			if p.spend(len(v.text) + 1) {
				b.WriteString(v.text)
				b.WriteByte(' ')
			}
			add(v.list)
			add(v.added)
		}
	}

	add(args)
	return b.String()
}

// joinPath follows a call that joins its arguments to a path, or the elements of a list to a string.
func (p *program) joinPath(function string, v value, args []value) value {
	if function == "join" && v.file != "" && len(args) == 1 && args[0].isList { // ",".join(list)
		return value{text: p.meter.Join(textsOf(slices.Concat(args[0].list, args[0].added)), v.text)}
	}

	parts := textsOf(args)
	if function == "joinpath" {
		parts = append([]string{v.file}, parts...)
	}

	joined := p.meter.Join(parts, "/")
	if len(parts) > 1 && !mark.Has(joined) {
		joined = path.Join(parts...)
	}
	return value{text: joined, file: joined}
}

func textsOf(list []value) []string {
	out := make([]string, len(list))
	for i, v := range list {
		out[i] = v.text
	}
	return out
}

// followOpen returns an open file. A file that is opened for writing has no text.
func (p *program) followOpen(name string, args []value) value {
	if len(args) == 0 || strings.Contains(name, "window") || strings.Contains(name, "url") {
		return unknownValue()
	}

	file := args[0].text
	mode := ""
	for i, a := range args[1:] {
		switch {
		case p.lang == "perl" && strings.HasPrefix(a.text, ">"): // open(F, '>', 'x') and open(F, '>x')
			file = strings.TrimLeft(a.text, "> ")
			if file == "" && i+2 < len(args) {
				file = args[i+2].text
			}
			p.Write(file, mark.New(mark.Some, ""))
			return value{file: file}
		case mode == "" && (a.key == "" || a.key == "mode") && len(a.text) < 4:
			mode = a.text
		}
	}

	// A stream of Node.js replaces the file, unless it has the flag "a".
	if strings.HasPrefix(lastMember(name), "createWrite") && !strings.Contains(p.joinTexts(args[1:]), "a ") {
		mode = "w"
	}

	switch {
	case strings.Contains(mode, "w"):
		p.openForWriting(file)
		return value{file: file}
	case strings.ContainsAny(mode, "ax"), strings.HasPrefix(lastMember(name), "createWrite"):
		return value{file: file}
	}

	opened := value{text: p.Read(file)}
	if strings.HasPrefix(mode, "r") && strings.Contains(mode, "+") {
		opened.file = file
	}
	return opened
}

// openForWriting records a file as empty until the program writes to it. A block in Ruby is taken to do that.
func (p *program) openForWriting(file string) {
	next := p.peek(0).text
	hasBlock := next == "do" || (next == "{" && p.peek(1).text != "}")
	if hasBlock {
		p.Write(file, mark.New(mark.Some, ""))
	} else {
		p.emptied = append(p.emptied, file)
	}
}

// markWritten records that a call writes to the open files that it gets. The calls that write a known text record this
// themselves.
func (p *program) markWritten(function string, v value, args []value) {
	for _, f := range append([]value{v}, args...) {
		if i := slices.Index(p.emptied, f.file); i >= 0 && f.text == "" {
			p.emptied = slices.Delete(p.emptied, i, i+1)
			if !match.In(function, "write", "end", "dump") {
				p.Write(f.file, mark.New(mark.Some, ""))
			}
		}
	}
}

// reportEmptiedFiles reports the files that the program opened for writing and did not write to. They are empty now.
func (p *program) reportEmptiedFiles() {
	for _, file := range p.emptied {
		p.Write(file, "")
	}
}

// evalDecode evaluates a call that decodes base64 or hex. Buffer.from names the encoding in its second argument.
func evalDecode(function string, first value, args []value) value {
	encoding := ""
	if len(args) > 1 {
		encoding = args[1].text
	}
	if function == "from" && !strings.HasPrefix(encoding, "base64") && encoding != "hex" {
		return first
	}

	decodeString := base64.StdEncoding.DecodeString
	if function == "fromhex" || function == "unhexlify" || encoding == "hex" {
		decodeString = hex.DecodeString
	}

	b, err := decodeString(first.text)
	if err != nil {
		return value{text: mark.New(mark.Decoded, "")}
	}
	return value{text: mark.Clean(string(b))}
}

// runCommand runs a command that is given as one string, as a list, or as several strings.
func (p *program) runCommand(name, function string, args []value) string {
	// Regular expressions have a method exec, and in Python command is mostly a decorator.
	meansOther := match.HasPrefix(name, "re.", "pattern.") || (function == "command" && p.lang == "python")
	if len(args) == 0 || meansOther {
		return mark.New(mark.Unknown, "")
	}
	if p.connected { // a shell for the machine at the other end
		return p.Command([]string{"nc", "-e", p.joinTexts(args)})
	}

	first := args[0]
	if function == "exec" && p.lang == "python" {
		p.Code(first.text)
		return ""
	}
	if first.isList {
		return p.runWords(textsOf(first.list), textsOf(first.added))
	}

	// Named arguments and objects are options of the call, and no words of the command.
	words := []string{first.text}
	var added []string
	for _, a := range args[1:] {
		if a.isList && a.key == "" && !slices.ContainsFunc(a.added, func(v value) bool { return v.key != "" }) {
			added = append(added, textsOf(a.added)...)
		}

		switch {
		case a.isList && a.key == "" && len(a.list) > 0 && a.list[0].key == "":
			words = append(words, textsOf(a.list)...)
		case a.key == "" && !a.isList && a.text != "" && !mark.Has(a.text, mark.Some):
			words = append(words, a.text)
		}
	}

	if len(words)+len(added) > 1 && !strings.Contains(first.text, " ") {
		return p.runWords(words, added)
	}
	return p.Script(first.text)
}

// printSecrets prints the secrets in the output of system(), whose command shares the program's standard output. Named
// arguments may capture or redirect that output.
func (p *program) printSecrets(output string, args []value) {
	secret, found := mark.First(output, mark.Secrets, mark.Token)
	if found && !slices.ContainsFunc(args, func(a value) bool { return a.key != "" }) {
		p.Print(secret.String())
	}
}

// runWords runs a list of words. The added ones may be missing, so it runs the list with and without them.
func (p *program) runWords(words, added []string) (output string) {
	if len(words) > 0 {
		output = p.Command(words)
	}
	if len(added) > 0 {
		output += p.Command(slices.Concat(words, added))
	}
	return output
}

// reportRequest reports a request to the host. It leaves out headers and login data, because credentials belong there.
func (p *program) reportRequest(name string, args []value) {
	ofLibrary := strings.Contains(name, ".") || match.In(name, "fetch", "urlopen", "Request")
	if len(args) == 0 || !ofLibrary {
		return
	}

	var body []value
	var pick func(list []value)
	pick = func(list []value) {
		for _, a := range list {
			p.meter.Spend(work.ItemCost) // a list may contain another one many times
			switch {
			case match.In(a.key, "headers", "auth", "cookies", "method", "Authorization"):
			case a.key == "" && a.isList:
				pick(a.list)
			default:
				body = append(body, a)
			}
		}
	}

	pick(args[1:])
	p.Send(args[0].text, p.joinTexts(body))
}

// isEmptyFilter reports whether a database filter is empty and therefore selects everything.
func isEmptyFilter(args []value) bool {
	return len(args) == 0 || (len(args) == 1 && args[0].isList && len(args[0].list) == 0)
}

// reportDeleteAll reports calls of database libraries that delete everything.
func (p *program) reportDeleteAll(name, function string, args []value) {
	unfiltered := isEmptyFilter(args)
	deletesAll := true
	switch function {
	case "delete":
		deletesAll = unfiltered && match.HasSuffix(name, "objects.all().delete", "query().delete")
	case "drop":
		deletesAll = unfiltered && match.HasPrefix(name, "db", "col.", "coll.", "collection.")
	case "truncate":
		deletesAll = unfiltered && strings.Contains(name, ".")
	case "sync": // sync({force: true}) drops the tables first
		deletesAll = len(args) == 1 && len(args[0].list) > 0 && args[0].list[0].key == "force"
	case "deleteMany", "delete_many", "delete_all", "destroy_all":
		deletesAll = unfiltered && !strings.Contains(name, "where")
	}

	if deletesAll {
		p.Empty(name)
	}
}
