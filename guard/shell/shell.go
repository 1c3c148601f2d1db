// Package shell interprets shell scripts without executing them.
//
// A [Shell] walks a script's syntax tree, tracking the working directory, variables, functions, aliases, and any files
// and links created. It expands each command and passes it to a [Runner], which reports the command's effects and
// returns its predicted output. Unknown text is represented by marks (package mark). Both branches of each conditional
// are analyzed, and loops are unrolled a few times. A script that exceeds the per-call work limit is reported as "run
// unknown code".
package shell

import (
	"cmp"
	"errors"
	"io"
	"maps"
	"path"
	"runtime"
	"slices"
	"strings"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/disk"
	"github.com/bizra/bizra/guard/internal/label"
	"github.com/bizra/bizra/guard/internal/match"
	"github.com/bizra/bizra/guard/internal/work"
	"github.com/bizra/bizra/guard/mark"
	"github.com/bizra/bizra/guard/paths"
	"github.com/bizra/bizra/guard/secret"
)

// Limits of the work for one call.
const (
	ScriptBytesMax = 128 << 10 // of one script
	textBytesMax   = 64 << 10  // of one variable, file or output
	workBytesMax   = 384 << 10 // all text that the call produces
	stepsMax       = 3000      // statements and commands
	depthMax       = 24        // scripts within scripts
	placeCost      = 100       // cost of classifying a path, in bytes of text
	findingsMax    = 5000
	framesMax      = 2000 // stack depth while a script is parsed
)

// Charges to the [work.Meter].
const (
	scanCost        = 256 // for examining a text with many rules
	scanByteCost    = 4   // for each byte of that text
	searchedPerUnit = 64  // bytes that a plain search passes
)

// Runner examines one command. The first word is the program. It returns what the command prints.
type Runner func(s *Shell, words []string, in string) string

// Finding is an effect, the part of the call that has it, and the path, host or name that is affected.
type Finding struct {
	effect.Effect
	Part, Subject string
	Advice        string // see [Shell.Advise]
	Unplaced      bool   // see [Shell.Unplaced]
	Guess         bool   // see [Shell.Guessing]

	// Targets has texts that name the affected machine or service. An effect on files of this machine has none.
	Targets []string

	// The targets that the guard has resolved. With Files, the Subject is not matched with labels.
	Files     []label.File
	Addresses []string
	Branches  []string
}

// Call is the state that all shells of one tool call share.
type Call struct {
	*paths.Map
	*work.Meter // may be nil

	Run      Runner
	Text     string     // the text of the call, if it is a script
	Disk     *disk.Disk // nil if the disk must not be read
	Findings []Finding
	Touches  []Finding // see [Shell.Touch]

	// Visit receives each directory in which a command runs, and each path that the call may name. It may be nil.
	Visit func(path string, runs bool)

	// Granted has the directories outside the project in which the user lets the tool write.
	Granted []string

	Started *Started // may be nil

	FalseAlarm func(secret.Credential) bool // may be nil; see [Call.IsFalseAlarm]

	Written  map[string]string // content of files that the call writes, by path
	versions map[string]int    // number of writes to each file
	links    map[string]string // links and copies of programs that the call makes, by path in lower case
	Moved    []string          // destinations of files that the call moves
	Made     []string          // directories that the call makes
	Past     map[string]bool   // other things that the call did, for later commands

	kept      map[int][]*stream            // see [Shell.keepDescriptors]
	processes map[string]func(text string) // take the writes to each >(command), by its name

	Git      map[string][]string // settings and branches that the call gives to repositories
	searches map[string][]string // see [Shell.RecordSearch]

	Unsettled bool // code that the guard has not followed may have changed the shell's directory or variables

	OnWindows bool // the project is on a Windows drive, so the agent's shell may be PowerShell

	Draft    bool // the script is only written, not run
	Cautious bool // parts that may not run change nothing
	Branched bool // such parts changed something, so the call must be followed again with Cautious
	Panicked bool // Findings is incomplete; see [Shell.Isolate]

	places             map[string]paths.Place // cache of At
	changes            int                    // number of changes to variables, files and links
	empty              []string               // variables that are empty if the last condition is true
	exits              []func()
	emptied            []string // files that redirections have emptied
	steps, depth, work int
	nested             int // depth of [Shell.Follow]
	nestedSteps        int // work in it
	likeDepth          int // depth of the command of [Shell.FollowAs], or 0
	touchBytes         int
	searchCost         int // of one pass over the current command
	exhausted          bool
	guessing           bool // see [Shell.Guessing]
}

// Abs is [paths.Map.Abs]. Most loops over a command's operands call it, so it charges for one turn of such a loop.
func (c *Call) Abs(name, dir string) string {
	c.Spend(len(name) + len(dir) + c.searchCost + (len(c.Made)+len(c.emptied))/4)

	// Some rules look at every directory above a path.
	dirs := strings.Count(name, "/") + strings.Count(name, `\`) + strings.Count(dir, "/")
	c.SpendEach(dirs, (len(name)+len(dir))/searchedPerUnit)
	return c.Map.Abs(name, dir)
}

// ChargeScan charges for examining a text with many rules.
func (c *Call) ChargeScan(text string) { c.Spend(scanCost + scanByteCost*len(text)) }

// walk is [syntax.Walk] with a charge for each node.
func (c *Call) walk(root syntax.Node, visit func(syntax.Node) bool) {
	syntax.Walk(root, func(node syntax.Node) bool {
		c.Spend(0)
		return visit(node)
	})
}

// Work returns the work so far, in bytes of text. It does not depend on the machine.
func (c *Call) Work() int { return max(c.work, c.steps*(workBytesMax/stepsMax)) }

// IsFalseAlarm reports whether a value only looks like a credential.
func (c *Call) IsFalseAlarm(found secret.Credential) bool {
	return c.FalseAlarm != nil && c.FalseAlarm(found)
}

// HasCredential reports whether a text contains a credential that is no false alarm.
func (c *Call) HasCredential(text string) bool {
	c.ChargeScan(text)
	return secret.ContainsExcept(text, c.IsFalseAlarm)
}

// Shell is the environment in which commands run. Its methods must not be called concurrently.
type Shell struct {
	*Call
	Dir          string   // absolute
	OldDir       string   // for cd -; "" if the call has not changed its directory
	Pushed       []string // for popd
	Args         []string
	Aliases      map[string]string
	Mounts       map[string]string // in a new container: host paths by container path
	Remote       bool              // on another machine, or in a running container
	Near         bool              // with Remote: a container on this machine, or a development host
	Each         bool              // runs once for each item of an unknown list
	Many         bool              // runs once for each of several items, known or not
	DirUncertain bool              // the last cd may have failed, so commands may run in another directory
	Strict       bool              // the script ends when a command fails, as after set -e
	Trace        bool              // prints each command with its values, as after set -x
	Repeated     bool              // runs repeatedly without a person watching
	Quiet        bool              // follows a script of the project; only severe and certain effects are reported

	// These are tracked only with [Call.Visit].
	Unplaced bool // the current command may act outside the project
	Opaque   bool // so may any command that it starts

	vars  map[string][]string
	funcs map[string]*syntax.Stmt
	part  string // the current command
	input string // its standard input

	descriptors map[int]*stream // see [Shell.copyDescriptors]
	redirected  []int           // those that the latest statement has changed

	choice   *choice  // see [Shell.eachElement]; may be nil
	counters []string // variables of the running for loops; see [Shell.resolveIndex]
}

// New returns a shell for a call.
func New(m *paths.Map, dir string, run Runner, d *disk.Disk) *Shell {
	return &Shell{
		Call: &Call{
			Map:       m,
			Run:       run,
			Disk:      d,
			Written:   map[string]string{},
			links:     map[string]string{},
			versions:  map[string]int{},
			kept:      map[int][]*stream{},
			processes: map[string]func(string){},
			searches:  map[string][]string{},
			Past:      map[string]bool{},
			Git:       map[string][]string{},
			places:    map[string]paths.Place{},
		},
		Dir:         dir,
		Aliases:     map[string]string{},
		vars:        map[string][]string{},
		funcs:       map[string]*syntax.Stmt{},
		descriptors: map[int]*stream{stdout: {}, stderr: newTerminal("")},
	}
}

// Clone returns a copy of the shell. Changes to its variables, aliases and directory do not affect s.
func (s *Shell) Clone() *Shell {
	s.SpendEach(len(s.vars)+len(s.Aliases), 4)

	c := *s
	c.vars = maps.Clone(s.vars)
	c.Aliases = maps.Clone(s.Aliases)
	return &c
}

// Subshell returns the effects of a script without changing this shell. Its work counts toward the call's limits.
func (s *Shell) Subshell(script string) []Finding {
	t := New(s.Map, s.Dir, s.Run, nil)
	t.Meter = s.Meter
	t.steps = s.steps
	t.work = s.work
	t.depth = s.depth
	t.Script(script, "")
	s.steps = t.steps
	s.work = t.work
	s.Panicked = s.Panicked || t.Panicked
	if t.exhausted {
		s.exhaust()
	}
	return t.Findings
}

// IsRemoteHost reports whether commands run on another machine that is not just for development.
func (s *Shell) IsRemoteHost() bool { return s.Remote && !s.Near }

// SetPart sets the part of the call that the next effects belong to.
func (s *Shell) SetPart(part string) { s.part = part }

// Report adds an effect of the current command. Labels are matched with the subject and the targets.
func (s *Shell) Report(e effect.Effect, subject string) {
	s.Spend(len(subject) + len(s.part)/searchedPerUnit)
	if s.Quiet && !isSevereAndCertain(e) {
		return
	}
	if len(s.Findings) >= findingsMax {
		s.exhaust()
		return
	}

	found := Finding{Effect: e, Part: s.part, Subject: subject, Targets: s.targets(e), Unplaced: s.Unplaced}
	found.Guess = s.guessing
	s.Findings = append(s.Findings, found)
}

// ReportAgain reports the finding of another shell as one of the current command.
func (s *Shell) ReportAgain(f Finding) {
	s.GuessingIf(f.Guess, func() { s.Report(f.Effect, f.Subject) })
}

// Guessing calls guess, and marks every effect that it reports as a guess. A guess can require approval, but it cannot
// deny a call.
func (s *Shell) Guessing(guess func()) { s.GuessingIf(true, guess) }

// GuessingIf is [Shell.Guessing] if isGuess is true. Otherwise it only calls report.
func (s *Shell) GuessingIf(isGuess bool, report func()) {
	outer := s.guessing
	defer func() { s.guessing = outer }()

	s.guessing = outer || isGuess
	report()
}

func isSevereAndCertain(e effect.Effect) bool {
	switch {
	case e.Where == effect.UnknownPlace, e.Where == effect.Local, e.Does == effect.Run, e.Does == effect.Read:
		return false
	case e.Does == effect.Write, e.What == effect.Files:
		return e.Whole
	}
	return true
}

// Advise gives the last finding a message of its own, for when that of a rule would mislead.
func (s *Shell) Advise(text string) {
	if n := len(s.Findings); n > 0 && s.Findings[n-1].Part == s.part {
		s.Findings[n-1].Advice = text
	}
}

// ReportAbout adds an effect that is local, remote or in an unknown place. Its label comes from subject and the
// settings, not from the whole command, which may contain prose. If subject is empty, the effect gets no label.
func (s *Shell) ReportAbout(e effect.Effect, subject string) {
	before := len(s.Findings)
	s.Report(e, subject)

	// Report may have dropped the effect, or added another one at a limit. The first target is the whole command.
	if len(s.Findings) > before && s.Findings[before].Effect == e && s.Findings[before].Targets != nil {
		f := &s.Findings[before]
		f.Targets[0] = subject
		if subject == "" {
			f.Targets = f.Targets[:1]
		}
	}
}

// targets returns the command and the settings that say which machine or service it acts on. The effects of psql -h db1
// -c 'drop table x' concern db1, but those of rsync --delete web1:/srv/x copy concern only the copy.
func (s *Shell) targets(e effect.Effect) []string {
	if e.Where != effect.Remote && e.Where != effect.UnknownPlace && e.Where != effect.Local {
		return nil
	}

	texts := []string{s.part}
	for _, name := range []string{
		"options", "DATABASE_URL", "PGHOST", "PGHOSTADDR", "PGSERVICE", "MYSQL_HOST", "DOCKER_HOST", "DOCKER_CONTEXT",
		"CONTAINER_HOST", "KUBECONFIG", "AWS_PROFILE",
	} {
		if v := s.Get(name); v != "" {
			texts = append(texts, v)
		}
	}

	return texts
}

// Subject returns the current command, for effects that concern all of it.
func (s *Shell) Subject() string { return mark.Readable(s.part) }

// Set sets a variable.
func (s *Shell) Set(name string, values ...string) {
	for i, v := range values {
		values[i] = s.clip(v)
	}
	s.vars[name] = values
	s.changes++
}

// SetGit adds a value to [Call.Git].
func (s *Shell) SetGit(key, value string) {
	s.Git[key] = append(s.Git[key], value)
	s.changes++
}

// EnabledVariables returns the names of the variables that the call sets to 1, true or yes.
func (s *Shell) EnabledVariables() (names []string) {
	for name, v := range s.vars {
		s.Spend(len(name))
		if len(v) == 1 && (v[0] == "1" || strings.EqualFold(v[0], "true") || strings.EqualFold(v[0], "yes")) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Get returns the value of a variable, or "" if the call does not set it.
func (s *Shell) Get(name string) string { return s.Join(s.vars[name], " ") }

// Separators returns the value of IFS, the field separators that read uses.
func (s *Shell) Separators() string {
	if _, isSet := s.vars["IFS"]; isSet {
		return s.Get("IFS")
	}
	return " \t"
}

// Values returns the sorted values of the variables that the call sets, if their names are wanted.
func (s *Shell) Values(wanted func(name string) bool) (values []string) {
	for name, v := range s.vars {
		s.Spend(len(name))
		if wanted(name) {
			s.SpendOn(v...)
			values = append(values, v...)
		}
	}
	slices.Sort(values)
	return values
}

// step counts a unit of work and reports whether the limits allow it.
func (s *Shell) step() bool {
	s.Spend(0)
	s.steps++
	if s.steps <= stepsMax && s.work <= workBytesMax && s.depth <= depthMax {
		return true
	}
	s.exhaust()
	return false
}

// exhaust stops the work for this call and reports that the guard did not follow all of it. In [Shell.Follow], it only
// stops the work for that script.
func (s *Shell) exhaust() {
	if s.exhausted {
		return
	}
	s.LoseTrack()
	s.exhausted = true
	s.steps = stepsMax

	s.ReportUnfollowed("it is too long or too deeply nested")
}

// ReportUnfollowed reports that a limit hides a part of the current command. Every limit ends here, also in a
// [Shell.Quiet] shell. reason is a clause.
func (s *Shell) ReportUnfollowed(reason string) {
	s.Spend(len(reason))
	s.LoseTrack()
	s.Findings = append(s.Findings, Unfollowed(s.part, reason))
}

// Unfollowed returns the finding for a part of a call that the guard did not follow to its end.
func Unfollowed(part, reason string) Finding {
	return Finding{
		Effect: effect.Effect{Does: effect.Run, What: effect.Code, Where: effect.UnknownPlace, Whole: true},
		Part:   part,
		Advice: "The guard could not fully analyze this call: " + reason + ". Approval is required.",
	}
}

// Isolate follows a part of a call. A panic ends only that part, so that a bug in the guard hides neither the effects
// before it nor those after it. It sets [Call.Panicked], which the owner of the shell must report as unknown code.
func (s *Shell) Isolate(follow func()) {
	defer s.recoverPanic()
	follow()
}

// recoverPanic makes the function that defers it end as in [Shell.Isolate].
func (s *Shell) recoverPanic() {
	// The panic of the meter ends the whole call.
	if !s.IsSpent() && recover() != nil {
		s.Panicked = true
	}
}

// clip truncates a text that the script produces. It adds a mark for the missing rest, and one for a secret or download
// in it.
func (s *Shell) clip(text string) string {
	s.Spend(len(text))
	s.work += len(text)
	if len(text) <= textBytesMax {
		return text
	}
	head := strings.ToValidUTF8(text[:textBytesMax], "") + mark.New(mark.Cut, "")
	if m, ok := mark.First(text[textBytesMax:], mark.Secrets, mark.Token, mark.Download); ok {
		head += m.String()
	}
	return head
}

// Script follows the text of a script and returns what it prints. A syntax error requires approval: Bash accepts some
// syntax that the parser rejects, and the fallback parser misses pipes, loops and substitutions.
func (s *Shell) Script(text, in string) string { return s.followScript(text, in, true) }

// Fragment is [Shell.Script] for a text that the guard has guessed or rewritten, such as one line of a Makefile. Syntax
// errors are normal in such a text, so it does not report them.
func (s *Shell) Fragment(text, in string) string { return s.followScript(text, in, false) }

func (s *Shell) followScript(text, in string, reportSyntaxError bool) string {
	defer s.recoverPanic()

	s.NoteRunText(text)
	if len(text) > ScriptBytesMax || mark.Has(text, mark.Cut) {
		s.ReportUnfollowed("a script is too long or incomplete")
		text = text[:min(len(text), ScriptBytesMax)]
	}

	s.depth++
	defer func() { s.depth-- }()

	if !s.step() {
		return ""
	}

	// A shell accepts any bytes, but the parser stops at invalid UTF-8, even in a comment.
	text = strings.ToValidUTF8(text, "\uFFFD")

	s.ChargeScan(text)
	text, ended := endComments(text)
	if !ended {
		s.ReportUnfollowed("too many comments end with a backslash")
	}
	list, rest, err := parse(text, syntax.LangBash)
	if err != nil {
		if zsh, _, err := parse(text, syntax.LangZsh); err == nil {
			list = zsh
			rest = ""
		}
	}

	if errors.Is(err, errTooDeep) {
		s.exhaust()
		return ""
	}

	asBash := func() string {
		out := s.followStmts(list, in) + s.followUnparsable(rest, in)
		if reportSyntaxError && strings.TrimSpace(rest) != "" {
			s.ReportUnfollowed("a script has a syntax error")
		}
		return out
	}

	// A comment that looks like PowerShell must not change how the script is read.
	if !s.isWindows(text) || !s.isWindows(withoutComments(text)) {
		return asBash()
	}

	if s.OnWindows {
		// The shell may also be Bash. If that is unlikely, only severe effects count: to Bash, $x = 1 is unknown code.
		bash := s.Clone()
		bash.Quiet = bash.Quiet || err != nil || startsWindows(text)
		bash.followStmts(list, in)

		return s.PowerShell(text, in)
	}

	// Bash runs the script whatever it looks like, but it may also be sent to Windows.
	windows := s.Clone()
	out := asBash()

	// The text that PowerShell prints could mask the output of Bash.
	return out + taintMarks(windows.PowerShell(text, in))
}

var errTooDeep = errors.New("the script is nested too deeply")

// source limits the recursion of the parser, which calls itself for each level of nesting. Read fails if the stack has
// grown by more than framesMax frames.
type source struct {
	strings.Reader
	outerFrames int // do not count, or the result would depend on who calls the guard
}

func stackDepth() (frames int) {
	var callers [64]uintptr
	for {
		found := runtime.Callers(frames, callers[:])
		frames += found
		if found < len(callers) {
			return frames
		}
	}
}

// Source returns a text for the parser of scripts. Deep nesting is then an error, and does not overflow the stack,
// which ends the process.
func Source(text string) io.Reader {
	// Walking the stack costs more than parsing a short text, which the parser reads at once anyway.
	const readAtOnceBytes = 1 << 10
	if len(text) < readAtOnceBytes {
		return strings.NewReader(text)
	}
	return &source{*strings.NewReader(text), stackDepth()}
}

func (r *source) Read(b []byte) (int, error) {
	var caller [1]uintptr
	if r.Len() < int(r.Size()) && runtime.Callers(r.outerFrames+framesMax, caller[:]) > 0 {
		return 0, errTooDeep
	}
	return r.Reader.Read(b)
}

// parse returns the statements of a script. If there is a syntax error, it returns the statements before it, which a
// shell would run, and the rest of the text.
func parse(text string, lang syntax.LangVariant) (list []*syntax.Stmt, rest string, err error) {
	end := 0

	// Leaving this loop early can panic, because the parser may yield an error twice, even after it was told to stop.
	for st, syntaxErr := range syntax.NewParser(syntax.Variant(lang)).StmtsSeq(Source(text)) {
		err = cmp.Or(err, syntaxErr)
		if err == nil {
			list = append(list, st)
			end = int(st.End().Offset())
		}
	}

	if err != nil {
		return list, text[min(end, len(text)):], err
	}
	return list, "", nil
}

// endComments adds a space after a comment that ends with a backslash. Otherwise the parser takes the next line as part
// of the comment. A shell does not. ended is false if such comments may be left.
func endComments(text string) (_ string, ended bool) {
	if !strings.Contains(text, "#") || !strings.Contains(text, "\\\n") {
		return text, true
	}

	const roundsMax = 16
	for range roundsMax { // a line that was part of a comment may contain one itself
		before := text
		text = replaceComments(text, func(comment string) string {
			return strings.ReplaceAll(comment, "\\\n", "\\ \n")
		})
		if text == before {
			return text, true
		}
	}

	return text, false
}

func withoutComments(text string) string {
	return replaceComments(text, func(string) string { return "" })
}

// replaceComments returns a script in which each comment is replaced.
func replaceComments(text string, replace func(string) string) string {
	f, _ := syntax.NewParser(syntax.KeepComments(true)).Parse(Source(text), "")
	if f == nil {
		return text
	}

	var comments []*syntax.Comment
	syntax.Walk(f, func(n syntax.Node) bool {
		if c, ok := n.(*syntax.Comment); ok {
			comments = append(comments, c)
		}
		return true
	})

	slices.SortFunc(comments, func(a, b *syntax.Comment) int { return cmp.Compare(a.Pos().Offset(), b.Pos().Offset()) })
	var b strings.Builder
	at := 0
	for _, c := range comments {
		from := int(c.Pos().Offset())
		to := min(int(c.End().Offset()), len(text))
		if from >= at && to >= from {
			b.WriteString(text[at:from])
			b.WriteString(replace(text[from:to]))
			at = to
		}
	}

	return b.String() + text[at:]
}

// followUnparsable follows each command of a text that cannot be parsed as a script.
func (s *Shell) followUnparsable(text, in string) string {
	var out strings.Builder
	for _, line := range strings.FieldsFunc(text, anyOf("\n;&|")) {
		if !s.step() {
			break
		}

		if list, _, err := parse(line, syntax.LangBash); err == nil {
			out.WriteString(s.followStmts(list, in))
		} else {
			words := strings.FieldsFunc(line, anyOf(" \t\"'`()"))
			out.WriteString(s.Command(words, in))
		}
	}
	return s.clip(out.String())
}

// anyOf returns a test for some characters.
func anyOf(characters string) func(rune) bool {
	return func(r rune) bool { return strings.ContainsRune(characters, r) }
}

// Exit follows the commands that the script registered for its end.
func (s *Shell) Exit() {
	for i := 0; i < len(s.exits) && !s.exhausted; i++ {
		s.Isolate(s.exits[i])
	}
}

// AtExit runs f when the script ends.
func (s *Shell) AtExit(f func()) {
	s.exits = append(s.exits, f)
}

// Command follows one command. Its words are already expanded.
func (s *Shell) Command(words []string, in string) string {
	defer s.recoverPanic()

	if len(words) == 0 || !s.step() {
		return ""
	}

	s.depth++
	outerPart := s.part
	outerInput := s.input
	outerCost := s.searchCost
	defer func() {
		s.depth--
		s.part = outerPart
		s.input = outerInput
		s.searchCost = outerCost
	}()

	s.part = s.Join(words, " ")
	s.input = in
	s.searchCost = len(words)/8 + len(s.part)/searchedPerUnit
	s.ChargeScan(s.part)
	s.Spend(len(in))

	// For each word, a rule may search all the others.
	s.SpendEach(len(words), s.searchCost)

	if s.Visit != nil && !s.Remote {
		s.Visit(s.Dir, true)
		for _, w := range words[1:] {
			value := w[strings.IndexByte(w, '=')+1:] // of --file=x, or else the whole word
			s.Visit(s.Abs(value, s.Dir), false)
		}
	}

	if words[0] == "exec" {
		s.keepDescriptors()
	}

	// A function or an alias may be out of scope, and then the program of its name runs.
	if body, ok := s.funcs[words[0]]; ok {
		s.NoteProgram(path.Base(words[0]))
		t := s.Clone()
		t.Args = words[1:]
		out := t.followStmt(body, in)
		s.Dir = t.Dir
		s.DirUncertain = t.DirUncertain
		return out
	}

	if text, ok := s.Aliases[words[0]]; ok {
		s.NoteProgram(path.Base(words[0]))
		t := s.Clone()
		delete(t.Aliases, words[0]) // an alias may use the program of its own name
		return t.Script(text+" "+Quote(words[1:]...), in)
	}

	return s.clip(s.Run(s, words, in))
}

// Quote quotes words so that a shell reads them unchanged.
func Quote(words ...string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = w
		if w == "" || strings.ContainsAny(w, " \t\n;&|<>()$`\\\"'*?[]#~!{}") {
			quoted[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// At classifies a path as seen from this shell.
func (s *Shell) At(name string) paths.Place {
	file := s.Real(name)
	if s.Visit != nil {
		s.Visit(file, false)
	}
	if s.Mounts != nil {
		return s.inContainer(file)
	}

	at, known := s.places[file]
	if !known && s.work > workBytesMax {
		s.exhaust()
		return paths.Place{What: effect.Files, Where: effect.UnknownPlace}
	}
	if !known {
		s.work += placeCost + len(file)
		at = s.Map.At(s.sensitiveMatch(file))
		s.places[file] = at
	}

	// On another machine, a build may be what that machine serves.
	if s.IsRemoteHost() && at.Where == effect.InCache && !match.HasSuffix(file, "__pycache__", "_cache") {
		return paths.Place{What: effect.Files, Where: effect.Remote}
	}
	if !s.Remote || at.Where == effect.InTemp || at.Where == effect.InCache {
		return at
	}

	// A machine for development has no settings or personal files that matter.
	if s.Near && (at.What == effect.Guard || at.What == effect.Personal || at.What == paths.Startup) {
		at.What = effect.Files
	}
	if at.Where != effect.UnknownPlace {
		at.Where = effect.Remote
	}
	return at
}

// inContainer classifies a path of a new container by the longest mount point that is above or below it.
func (s *Shell) inContainer(file string) paths.Place {
	inside := ""
	for _, point := range slices.Sorted(maps.Keys(s.Mounts)) {
		s.SpendOn(point, file, s.Mounts[point])
		overlaps := paths.Under(file, point) || paths.Under(point, paths.Root(file))
		if overlaps && len(point) > len(inside) {
			inside = point
		}
	}

	outside, mounted := s.Mounts[inside]
	switch {
	case !mounted:
		return paths.Place{What: effect.Files, Where: effect.InTemp}
	case strings.HasPrefix(outside, "volume:"):
		return paths.Place{What: effect.Data, Where: effect.Local, Whole: true}
	}
	return s.Map.At(outside + strings.TrimPrefix(file, inside))
}

// Link records a link that the call makes, or a copy of a program. It ignores paths that may already contain something
// important, such as a home or a file with secrets: there, a command such as ln fails or makes the link inside.
func (s *Shell) Link(name, target string) {
	if at := s.At(name); at.What == effect.Files && !at.Whole {
		s.links[strings.ToLower(s.Abs(name, s.Dir))] = s.Abs(target, s.Dir)
		s.changes++
	}
}

// Linked returns the target of a link that the call made.
func (s *Shell) Linked(name string) (target string, ok bool) {
	target, ok = s.links[strings.ToLower(s.Abs(name, s.Dir))]
	return target, ok
}

// LinkedFrom returns the targets of the links that the call made in the directories.
func (s *Shell) LinkedFrom(dirs []string) (targets []string) {
	for _, dir := range dirs {
		dir = strings.ToLower(s.Abs(dir, s.Dir))
		for link, target := range s.links {
			s.Spend(len(dir))
			if strings.HasPrefix(link, dir+"/") {
				targets = append(targets, target)
			}
		}
	}
	slices.Sort(targets)
	return slices.Compact(targets)
}

// resolveFirstLink resolves the first link in a path that the call made.
func (s *Shell) resolveFirstLink(p string) (string, bool) {
	if len(s.links) == 0 {
		return p, false
	}

	lower := strings.ToLower(p)
	for i := range lower {
		if i == 0 || lower[i] != '/' {
			continue
		}

		// Lower case can change the length of a text, and then i is no position in p.
		if to, ok := s.links[lower[:i]]; ok && len(lower) == len(p) {
			return to + p[i:], true
		}
	}

	to, ok := s.links[lower]
	return to, ok
}

// resolveLinks resolves the links in a path that the call made.
func (s *Shell) resolveLinks(p string) string {
	const linksMax = 8
	for range linksMax + 1 {
		next, ok := s.resolveFirstLink(p)
		if !ok || next == p {
			return p
		}
		s.SpendEach(1+strings.Count(next, "/")/searchedPerUnit, len(next))
		p = next
	}

	s.ReportUnfollowed("a path contains too many symlinks")
	return p
}

// Real returns the absolute path of a name, with links resolved.
func (s *Shell) Real(name string) string {
	p := s.resolveLinks(s.Abs(name, s.Dir))
	if descriptor, ok := descriptorOf(p); ok {
		return s.exposeInput(descriptor)
	}
	s.Spend(len(s.Written[p]) / 4) // the caller may read it

	if target, ok := s.disk().Resolve(p); ok {
		return target
	}
	return p
}

// disk returns the disk, or nil if the commands run on another machine or in a container.
func (s *Shell) disk() *disk.Disk {
	if s.Remote || s.Mounts != nil {
		return nil
	}
	return s.Disk
}
