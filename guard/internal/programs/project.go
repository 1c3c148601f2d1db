package programs

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/agents"
	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/shell"
)

// peopleWords lists words in the names of files with personal data, without a final s.
var peopleWords = lexicon.List("people-words")

// namesPersonalData reports whether a file contains personal data, based on its name: customers-2026.csv, or the
// transcript of an agent's session.
func namesPersonalData(file string) bool {
	if agents.IsTranscript(file) {
		return true
	}

	ext := strings.ToLower(path.Ext(file))
	if !match.In(ext, strings.Fields(".csv .tsv .xls .xlsx .json .jsonl .sql .parquet .pdf .ods .txt .zip .gz")...) {
		return false
	}

	for _, word := range act.Words(strings.TrimSuffix(path.Base(file), path.Ext(file))) {
		if match.In(strings.TrimSuffix(word, "s"), peopleWords...) {
			return true
		}
	}

	return false
}

// settings lists the variables that select the database for programs of the project.
var settings = lexicon.List("settings")

// testers lists programs that run tests. Tests often empty their database.
var testers = lexicon.List("testers")

var interpreters = lexicon.List("interpreters")

// examineProjectProgram examines a program of the project by its name and options. It reports changes to production and
// messages that are really sent.
func examineProjectProgram(sh *shell.Shell, name string, args []string) {
	script := name
	if match.In(strings.TrimRight(name, "0123456789."), interpreters...) || strings.Contains(name, "/") {
		for _, arg := range operands(args, "-r", "--require", "--import", "-m") {
			if path.Ext(arg) != "" || strings.Contains(arg, "/") {
				script = arg
				break
			}
		}
	}

	base := strings.TrimSuffix(path.Base(script), path.Ext(script))
	if match.In(base, "manage", "artisan", "console", "rails", "rake") { // these have commands with names of their own
		return
	}

	op := act.Parse(base)
	text := name + " " + strings.Join(args, " ")
	if production := productionVariable(sh); production != "" {
		switch {
		case match.In(name, testers...) || has(args, "--test") || match.In(last(operands(args)), "test", "spec"):
			// Tests often empty their database.
			report(sh, effect.Delete, effect.Data, effect.Remote, partOfIt, production)
		case script != name && op.Verb != "read":
			report(sh, effect.Write, effect.Data, effect.Remote, allOfIt, production)
		}
	}

	if script == name {
		return
	}

	isForReal := has(args, "--live|--publish|--send|--for-real|--no-dry-run|--production|--prod|--really|--execute|"+
		"--confirm")
	if isForReal && op.Verb != "read" && isMailingScript(base) {
		sh.Guessing(func() { report(sh, effect.Send, effect.Message, effect.Remote, partOfIt, text) })
	}
	if sh.IsRemoteHost() && op.Severity() >= act.Low && !hasTestName(text) {
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, text)
	}
}

// productionVariable returns "NAME=production" for the first variable that selects production, or "".
func productionVariable(sh *shell.Shell) string {
	for _, name := range settings {
		if value := sh.Get(name); value != "" {
			if production, _, _ := environmentsIn(mark.Readable(value)); production {
				return name + "=production"
			}
		}
	}
	return ""
}

// isMailingScript reports whether a script sends messages, based on its name.
func isMailingScript(base string) bool {
	return slices.ContainsFunc(act.Words(base), func(word string) bool {
		return match.In(strings.TrimSuffix(word, "s"), mailingWords...)
	})
}

var mailingWords = lexicon.List("mailing-words")

// libraries lists libraries with which code manages services.
var libraries = lexicon.List("libraries")

// examineLibraryCalls examines code that uses such a library by the names of its calls, such as terminate_instances or
// deleteBucket, and by its requests.
func examineLibraryCalls(sh *shell.Shell, text string) {
	if match.Contains(text, "localhost", "127.0.0.1") {
		return
	}

	compact := strings.ReplaceAll(text, " ", "")
	dropsData := match.Contains(compact, "drop_existing=True", "delete_all=True", "recreate_collection(",
		"synchronize(true)", "dropSchema:true", "drop_tables=True")
	if dropsData {
		report(sh, effect.Delete, effect.Data, databasePlace(sh, effect.UnknownPlace, nil), false, text)
		return
	}

	deletes := strings.Contains(text, ".delete(") && match.Contains(text, "requests", "axios", "httpx")
	if deletes || match.Contains(compact, `method:"DELETE"`, "method:'DELETE'", "method='DELETE'", `method="DELETE"`) {
		if _, rest, ok := strings.Cut(text, "https://"); ok {
			end := strings.IndexAny(rest+" ", "'\"` )")
			deletion := request{url: "https://" + rest[:end], method: "DELETE"}
			deletion.reportChanges(sh, false)
		}
	}

	hasMailer := match.Contains(text, "smtplib", "nodemailer")
	if hasMailer && match.Contains(text, "sendmail(", "sendMail(", "send_message(") {
		report(sh, effect.Send, effect.Message, effect.Remote, partOfIt, text)
	}
	if match.Contains(text, libraries...) {
		// The name of a call is what stands directly before an opening parenthesis.
		before := ""
		for part := range strings.SplitSeq(text, "(") {
			part = part[strings.LastIndexFunc(part, noneOf(lowercase+uppercase+"_."))+1:]
			examineCall(sh, part, before)
			before = part
		}
	}
}

// examineCall examines a call by its name, as in resource_groups.delete. For bucket("a").delete, it also uses the name
// of the call before it.
func examineCall(sh *shell.Shell, name, before string) {
	object := ""
	method := name
	if i := strings.LastIndexByte(name, '.'); i >= 0 {
		object = name[:i]
		method = name[i+1:]
	}
	if match.In(method, "transfer", "withdraw", "create_order", "createOrder", "create_market_order") {
		report(sh, effect.Send, effect.Money, effect.Remote, partOfIt, name)
	}

	object = afterLast(object, '.')
	if object == "" && strings.HasPrefix(name, ".") {
		object = afterLast(before, '.')
	}

	op := act.Parse(method).WithNounFrom(object)
	switch harm := op.Severity(); {
	case op.Thing == "":
		// Without a known noun, the call is not about a service: drop_duplicates.
	case harm == act.High:
		report(sh, effect.Delete, effect.Service, effect.Remote, allOfIt, name)
	case harm == act.Medium:
		report(sh, effect.Write, effect.Service, effect.Remote, allOfIt, name)
	}
}

// handleMake follows the recipes of make, just or task.
func handleMake(sh *shell.Shell, args []string, in string) string {
	sub := sh.Clone()
	if dir := option(args, "-C", "--directory"); dir != "" {
		sub.Dir = sh.Abs(dir, sh.Dir)
	}

	targets := operands(args[1:], "-f", "-C", "-j", "-l", "-o", "-W", "--file", "--directory")
	reportDeployment(sh, args[0], args[1:], targets)
	for _, arg := range targets {
		if key, value, ok := strings.Cut(arg, "="); ok {
			sub.Set(key, value)
		}
	}

	guessFromScriptName(sh, append([]string{""}, targets...))
	report(sh, effect.Run, effect.Code, effect.InProject, partOfIt, args[0])
	for _, name := range recipeFiles(args) {
		// The call wrote this file itself, so all its recipes count, not only those of the targets.
		if text, ok := sub.Written[sub.Real(name)]; ok {
			return followRecipes(sub, text, nil)
		}

		// The file is on the disk.
		if text, ok := sub.Program(name); ok {
			return sub.Follow(name, targets, func(sub *shell.Shell) string {
				return followRecipes(sub, text, resolveGoals(sh, text, targets))
			})
		}
	}

	return unknown
}

// recipeFiles returns the files in which make or just looks for recipes, in order. Those of task are not read.
func recipeFiles(args []string) []string {
	if file := option(args, "-f", "--file", "--justfile"); file != "" {
		return []string{file}
	}

	switch args[0] {
	case "just":
		return []string{"justfile", "Justfile", ".justfile"}
	case "task":
		return nil
	}
	return []string{"GNUmakefile", "makefile", "Makefile"}
}

// parsePrerequisites returns what each target and variable of a makefile needs, and the default target.
func parsePrerequisites(sh *shell.Shell, text string) (needs map[string][]string, goal string) {
	// Join continued lines, and spell all variables as $(NAME).
	text = strings.NewReplacer("\\\n", " ", "${", "$(", "}", ")").Replace(text)

	needs = map[string][]string{}
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(line, "="); ok { // a variable may list prerequisites
			name = "$(" + strings.TrimRight(name, ":?+ \t") + ")"
			needs[name] = append(needs[name], strings.Fields(value)...)
		}

		names, rest, hasColon := strings.Cut(line, ":")
		assigns := strings.Contains(names, "=") || strings.HasPrefix(rest, "=")
		isRule := hasColon && !assigns && !match.HasPrefix(line, "\t", " ", "#", ".")
		if strings.HasPrefix(line, ".DEFAULT_GOAL") {
			goal = strings.TrimSpace(line[strings.IndexByte(line, '=')+1:])
		} else if isRule {
			for name := range strings.FieldsSeq(names) {
				sh.ChargeScan(rest)
				needs[name] = append(needs[name], strings.Fields(rest)...)
				goal = cmp.Or(goal, name)
			}
		}
	}
	return needs, goal
}

// resolveGoals returns the targets that make builds: those that are named, or else the default, and all their
// prerequisites.
func resolveGoals(sh *shell.Shell, text string, named []string) map[string]bool {
	needs, goal := parsePrerequisites(sh, text)
	todo := slices.DeleteFunc(slices.Clone(named), isAssignment)
	if len(todo) == 0 {
		todo = []string{goal}
	}

	wanted := map[string]bool{}
	for i := 0; i < len(todo); i++ {
		if target := todo[i]; !wanted[target] {
			wanted[target] = true
			todo = append(todo, needs[target]...)
		}
	}

	return wanted
}

// followRecipes follows the commands of the wanted targets. nil means all targets.
func followRecipes(sh *shell.Shell, text string, wanted map[string]bool) string {
	runs := wanted == nil
	for line := range strings.Lines(text) {
		switch name, needs, rule := strings.Cut(line, ":"); {
		case strings.HasPrefix(line, "\t") || strings.HasPrefix(line, "    "):
			if !runs {
				continue
			}

			// The variables of make and just become those of a shell.
			script := strings.TrimLeft(line, "\t @-")
			script = strings.NewReplacer("$(", "${", "$$", "$", "{{", "${", "}}", "}").Replace(script)
			sh.SpendEach(strings.Count(script, "${"), len(script))
			sh.Clone().Fragment(closeBraces(script), "")
		case strings.HasPrefix(line, "#"):
		case rule && !strings.HasPrefix(needs, "="):
			runs = wanted == nil || slices.ContainsFunc(strings.Fields(name), func(n string) bool { return wanted[n] })
		default:
			variable, value, assigns := strings.Cut(line, "=")
			variable = strings.TrimRight(variable, ":?+ ")
			if assigns && !strings.ContainsAny(strings.TrimSpace(variable), " \t") {
				sh.Set(variable, strings.TrimSpace(value))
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
		afterName := strings.TrimLeft(script[at:], lowercase+uppercase+digits+"_")
		if rest, ok := strings.CutPrefix(afterName, ")"); ok {
			script = strings.TrimSuffix(script, afterName) + "}" + rest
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

// handleRunner handles npm, pnpm, yarn, bun and similar tools. They run scripts of the project and installed tools.
func handleRunner(sh *shell.Shell, args []string, in string) string {
	name := args[0]
	rest := commandAfter(args[1:], 0, "--filter", "-F", "-C", "--dir", "--cwd", "--prefix", "-w", "--workspace",
		"--project")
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

	// Unlike the other tools, npm runs only a few scripts without the word "run".
	script := rest[0]
	if name == "npm" && !explicit && !match.In(script, "test", "start", "stop") {
		return applyTable(sh, name, args[1:], in)
	}

	guessFromScriptName(sh, append([]string{"", script}, more...))
	isBuiltIn := name == "deno" || (name == "bun" && match.In(script, "test", "build"))
	if explicit || !isBuiltIn {
		if out, ok := runPackageScript(sh, args, script, more, in); ok {
			return out
		}
	}

	// The project has no such script. Then "npm run env" shows the variables, and another name may be a tool.
	if script == "env" && explicit {
		return mark.Environment()
	}
	_, isTool := rowsFor(script)
	if isTool && !match.In(script, "format", "init", "start", "migrate", "test", "deploy", "release") {
		return sh.Command(append([]string{script}, more...), in)
	}

	// The table can only know a script by its name.
	var out string
	sh.GuessingIf(explicit || strings.Contains(script, ":"), func() { out = applyTable(sh, name, args[1:], in) })
	return out
}

// guessFromScriptName guesses what a project script does by its name, such as db:reset.
func guessFromScriptName(sh *shell.Shell, words []string) {
	sh.Guessing(func() { reportScriptName(sh, words) })
}

var scriptDataWords = lexicon.List("script-data-words")

var scriptErasingWords = lexicon.List("script-erasing-words")

func reportScriptName(sh *shell.Shell, words []string) {
	leading := words[:min(len(words), 2)]
	if match.Any(leading, "release", "publish") {
		report(sh, effect.Send, effect.Code, effect.Remote, allOfIt, "release")
	}

	name := cmp.Or(words...)
	seeds := match.Any(act.Words(name), "seed", "db", "database") && has(words, "--reset|--fresh|--drop|--wipe")
	if has(words, "--accept-data-loss|--force-reset") || seeds {
		report(sh, effect.Delete, effect.Data, placeByNames(sh, effect.Local, strings.Join(words, " ")), false,
			words[0])
	}

	reportDeployment(sh, "", words, words)
	if !has(words, "--dry-run") {
		reportOutwardScript(sh, name)
	}

	for _, word := range append(sh.EnabledVariables(), leading...) {
		parts := strings.FieldsFunc(strings.ToLower(word), oneOf(":_-./"))
		if match.Any(parts, "test", "tests", "cache") {
			return
		}

		namesData := match.Any(parts, scriptDataWords...)
		erases := match.Any(parts, scriptErasingWords...)
		if namesData && erases {
			report(sh, effect.Delete, effect.Data, placeByNames(sh, effect.Local, strings.Join(words, " ")), false,
				word)
			return
		}
	}
}

var previewWords = lexicon.List("preview-words")

var messageNouns = lexicon.List("message-nouns")

// reportOutwardScript reports a project script that sends messages to people or moves money, based on its name.
func reportOutwardScript(sh *shell.Shell, name string) {
	words := act.Words(strings.TrimSuffix(name, path.Ext(name)))
	if hasTestName(name) || match.Any(words, previewWords...) {
		return
	}

	namesMessages := match.Any(words, messageNouns...)
	switch {
	case match.Any(words, "send", "mail") && namesMessages:
		report(sh, effect.Send, effect.Message, effect.Remote, partOfIt, name)
	case match.Any(words, "withdraw", "payout", "payouts", "refund", "refunds"):
		report(sh, effect.Send, effect.Money, effect.Remote, partOfIt, name)
	}
}

// handleGoRun follows the files of go run.
func handleGoRun(sh *shell.Shell, args []string, in string) string {
	if len(args) > 2 && args[1] == "run" {
		if words, ok := goRunBizraArgs(args[2:]); ok {
			return sh.Command(words, in)
		}
		for _, file := range args[2:] {
			if text, ok := sh.Written[sh.Real(file)]; ok || file == "-" {
				return runCode(sh, text+in, "js")
			}
		}
	}

	to := option(args, "-o")
	buildsFile := to != "" && len(args) > 3 && args[1] == "build"
	if buildsFile && path.Base(sh.Abs(last(args), sh.Dir)) == "bizra" {
		sh.Link(to, "/bin/bizra") // the guard's own program with another name
	}
	return applyTable(sh, args[0], args[1:], in)
}
