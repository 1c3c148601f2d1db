package record

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"

	"mvdan.cc/sh/v3/syntax"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/pci"
)

// Waste detection labels the calls of a turn that made no progress. It records and warns, and never changes a
// verdict or a result.

// Kinds of waste that an integration does not report. They are the values of [store.LogLine.Wasted] and of meta.wasted
// in a proof.
const (
	wastedFailedCheck = "failed check" // the output suggests that a check failed, although no failure was reported
	wastedRepeated    = "repeated"     // an earlier call had the same input and the same result
	wastedReverted    = "reverted"     // an edit undoes an earlier one
)

const (
	loopWarningCalls = 5        // equal calls in a row that cause a warning
	marksMax         = 64       // that a turn remembers
	markBytes        = 4        // a collision only miscounts a call
	scannedBytesMax  = 16 << 10 // of a command, and of an output
)

// Words that show that a command runs a check, and words that show that it does not; see [isCheckCommand].
const (
	checkWords = " test tests pytest unittest jest vitest mocha rspec phpunit ctest tox nextest playwright " +
		"e2e check typecheck lint eslint ruff mypy " +
		"pyright clippy vet tsc build compile verify validate ci make mvn mvnw gradle gradlew gotestsum "
	viewerWords = " cat head tail less grep egrep rg ag sed awk jq find ls echo printf diff sort cut tee " +
		"git gh glab curl log logs journalctl cd mkdir rm cp mv "
)

// failureLinePattern matches how test runners, compilers and linters report a failure. Most hooks never need it.
var failureLinePattern = sync.OnceValue(func() *regexp.Regexp { //nolint:gochecknoglobals // compiled once
	return regexp.MustCompile(`(?m)^(Output: )? *(--- FAIL|FAIL(ED|URES?)?\b|\(fail\)|not ok \d|` +
		`error(\[E\d+\])?:|panic:|Traceback \(|(# |ℹ )fail [1-9]|\S+\.go:\d+:\d+: )|` +
		`\b[1-9]\d* (fail|failed|failing|failures?)( *$|[,;|)]| in \d| \(| \|)|` +
		`\b(Failed|Failures): +[1-9]|\([1-9]\d* errors?,|\bFound [1-9]\d* errors?\b|` +
		`error TS\d+|:\d+: error:|BUILD FAIL|ERROR task failed|\bmake(\[\d+\])?: \*\*\*|` +
		`npm (ERR!|error)|ELIFECYCLE|ERR_PNPM|Some tests failed|command not found`)
})

var colorCodePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`\\u001[bB]\[[0-9;]*[mK]`) }) //nolint:gochecknoglobals // compiled once

// isFailedCheck reports whether a command runs a test, build or linter, and the start or end of its output shows a
// failure.
func isFailedCheck(command string, output []byte) bool {
	if !runsCheck(command) {
		return false
	}
	if half := scannedBytesMax / 2; len(output) > scannedBytesMax {
		output = slices.Concat(output[:half], []byte("…"), output[len(output)-half:])
	}
	// Each CLI has its own JSON around the text. So each string becomes lines, which also works for JSON that was cut.
	splitLines := strings.NewReplacer(`\\`, `\`, `\"`, `'`, `\n`, "\n", `\r`, "\n", `\t`, " ", `"`, "\n")
	return failureLinePattern().MatchString(splitLines.Replace(colorCodePattern().ReplaceAllString(string(output), "")))
}

// runsCheck reports whether any part of a shell command runs a test, a build or a linter.
func runsCheck(command string) (runs bool) {
	if command == "" || len(command) > scannedBytesMax {
		return false
	}
	file, err := syntax.NewParser().Parse(strings.NewReader(command), "")
	if err != nil {
		return false
	}

	syntax.Walk(file, func(node syntax.Node) bool {
		// The program "test" is the shell's own, and runs no tests.
		if call, ok := node.(*syntax.CallExpr); ok && len(call.Args) > 0 && call.Args[0].Lit() != "test" {
			runs = runs || isCheckCommand(command[call.Args[0].Pos().Offset():call.End().Offset()])
		}
		return !runs
	})
	return runs
}

// isCheckCommand classifies a simple command by its first known word: `go test` is a check, and `cat test.log` is not.
func isCheckCommand(simple string) bool {
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	for word := range strings.FieldsFuncSeq(simple, isSeparator) {
		isIn := func(list string) bool { return strings.Contains(list, " "+word+" ") }
		if isIn(checkWords) {
			return true
		}
		if isIn(viewerWords) {
			return false
		}
	}
	return false
}

// observation is what waste detection keeps of a call and its result. A mark is a short digest.
type observation struct {
	failedCheck        bool
	callMark           []byte // mark of the call with its result
	editMark, undoMark []byte // marks of an edit and of its opposite; nil for other calls
}

// observeResult computes the marks by which a later call is recognized as a repeat of this one, or as undoing its edit.
func observeResult(call *policy.Call, result Result) observation {
	input := readToolInput(call.Input)
	seen := observation{failedCheck: !result.Failed && isFailedCheck(input.command, result.Output)}
	if !result.Failed && input.before != input.after {
		seen.editMark = computeMark(nil, input.file, input.before, input.after)
		seen.undoMark = computeMark(nil, input.file, input.after, input.before)
	}

	// Identify a shell call by its command, because an agent varies the description. For other calls, the whole input
	// counts.
	identity := input.command
	if isShell := input.command != "" && input.file == ""; !isShell {
		identity = call.Input.Canonical()
	}

	seen.callMark = computeMark(result.Output, call.Subagent, call.Tool, call.Dir, identity)
	return seen
}

// toolInput has the arguments of a shell command or an edit, whatever a CLI calls them.
type toolInput struct{ command, file, before, after string }

// readToolInput extracts a shell command, or the file and the old and new text of an edit or patch.
func readToolInput(arguments pci.Value) (input toolInput) {
	for _, field := range arguments.Fields() {
		name := strings.ToLower(field.Name)
		text := field.Value.String()
		switch {
		case field.Value.Kind() != pci.StringKind:
		case strings.HasPrefix(text, "*** Begin Patch"):
			input.file = linesWithPrefix(text, "*** ")
			input.before = linesWithPrefix(text, "-")
			input.after = linesWithPrefix(text, "+")
		case name == "command" || name == "cmd":
			input.command = text
		case strings.HasSuffix(name, "path"):
			input.file = text
		case strings.HasPrefix(name, "old"):
			input.before = text
		case strings.HasPrefix(name, "new"):
			input.after = text
		}
	}
	return input
}

// linesWithPrefix returns the lines of text that start with prefix, concatenated and without it.
func linesWithPrefix(text, prefix string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if rest, ok := strings.CutPrefix(line, prefix); ok {
			b.WriteString(rest)
		}
	}
	return b.String()
}

// computeMark returns a short digest of texts and a tool's output.
func computeMark(output []byte, texts ...string) []byte {
	h := sha256.New()
	h.Write(homefile.Marshal(texts))

	// Some CLIs add a number to each output that differs every time.
	for _, label := range [...]string{"Wall time: ", "PGID: ", "shellId: "} {
		if before, after, found := bytes.Cut(output, []byte(label)); found {
			h.Write(before)
			output = bytes.TrimLeft(after, "0123456789.")
		}
	}
	h.Write(output)
	return h.Sum(nil)[:markBytes]
}

// addTo adds the call to a turn, and returns which kind of waste it is, or "".
func (o observation) addTo(turn *store.Turn) (wasted string) {
	switch {
	case o.failedCheck:
		wasted = wastedFailedCheck
	case o.undoMark != nil && bytes.Contains(turn.Marks, o.undoMark):
		wasted = wastedReverted
	case bytes.Contains(turn.Marks, o.callMark):
		wasted = wastedRepeated
	}

	if !bytes.HasSuffix(turn.Marks, o.callMark) {
		turn.Same = 0
	}

	turn.Same++
	turn.Marks = slices.Concat(turn.Marks, o.editMark, o.callMark)
	turn.Marks = turn.Marks[max(len(turn.Marks)-marksMax*markBytes, 0):]
	return wasted
}

// loopWarning returns a warning after each [loopWarningCalls] equal calls in a row, and otherwise "".
func loopWarning(turn *store.Turn, tool string) string {
	if turn.Same%loopWarningCalls != 0 {
		return ""
	}
	return fmt.Sprintf("bizra: the same %s call returned the same result %d times in a row. "+
		"Unless you are polling for something, try a different approach. Nothing was blocked.",
		redact.QuoteName(tool), turn.Same)
}
