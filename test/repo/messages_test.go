package repo

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// readsLibraryText lists the functions that may read the text of an error, because a library offers nothing else. Each
// is next to the call of its library, and returns a typed error or a better message.
var readsLibraryText = map[string]string{
	"auth verify":                "go-oidc does not wrap the error of a request for keys",
	"p2p NewStream":              "libp2p replaces network.ErrNoConn with a new error",
	"region isKeyNotFound":       "Raft's stable stores have no common error, and Raft compares the text too",
	"region isSystemError":       "bolt does not wrap the error of growing or syncing its file",
	"region isSnapshotPremature": "Raft has no error value for a snapshot that follows a change of members",
	"region suspectState":        "Raft's transport carries only the text of the receiver's error",
	"constitution yamlProblem":   "the YAML library has the line of an error only in its text",
	"strictyaml Decode":          "the YAML library names Go types in its errors",
	"condition firstIssue":       "the issues of CEL have no codes",
}

// TestErrorMessages_AreNotParsed: a better wording must not change what a program does. Give the error a type, or the
// response a code.
func TestErrorMessages_AreNotParsed(t *testing.T) {
	expectNone(t, messageReaders(t, repository, readsLibraryText))
}

func TestErrorMessages_CheckFindsParsers(t *testing.T) {
	root := plant(t, map[string]string{"a/a.go": `package a
func direct()   { strings.Contains(err.Error(), "refused") }
func field()    { strings.HasSuffix(p.Detail, joinAgain) }
func variable() { text := err.Error(); strings.Cut(text, ": ") }
func named(reason string) { strings.Cut(reason, " Ask the user ") }
func needle()   { strings.Contains(last, ErrRefused.Error()) }
func equal()    { _ = err.Error() == "not found" }
func cases()    { switch r.Message { case "it is gone": } }
func pattern()  { line.FindStringSubmatch(err.Error()) }
func library()  { strings.Contains(err.Error(), "in use") }
func harmless() {
	strings.HasPrefix(receipt.Reason, "approval-")
	strings.TrimSuffix(err.Error(), ".")
	_ = p.Detail == "" || err.Error() != last
}`})

	expect(t, messageReaders(t, root, map[string]string{"a library": "why", "a gone": "why"}),
		"direct", "field", "variable", "named", "needle", "equal", "cases", "pattern", "a gone")
}

// messageReaders returns the places outside of tests that search or compare the text of an error or of a message. It
// goes by names, not by types.
func messageReaders(t *testing.T, root string, allowed map[string]string) (findings []string) {
	t.Helper()
	unused := maps.Clone(allowed)

	// These packages check the messages of our programs.
	isTest := regexp.MustCompile(`_test\.go$|^test/|test/[^/]+$|^fsm/internal/fsmrig/`)
	for _, file := range slices.DeleteFunc(files(t, root, `\.go$`), isTest.MatchString) {
		positions := token.NewFileSet()
		parsed, err := parser.ParseFile(positions, file, read(t, root, file), parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}

		for _, declaration := range parsed.Decls {
			function, ok := declaration.(*ast.FuncDecl)
			if !ok {
				continue
			}

			name := parsed.Name.Name + " " + function.Name.Name
			for _, at := range messageReads(function) {
				delete(unused, name)
				if allowed[name] == "" {
					findings = append(findings, fmt.Sprintf("%v: %s depends on the wording of a message",
						positions.Position(at), function.Name.Name))
				}
			}
		}
	}

	for _, name := range slices.Sorted(maps.Keys(unused)) {
		findings = append(findings, name+" reads no message: remove it from the list")
	}
	return findings
}

var (
	searchCalls  = regexp.MustCompile(`^(strings|bytes)\.(Contains|Has(Pre|Suf)fix|Cut((Pre|Suf)fix)?|(Last)?Index|EqualFold|Trim(Pre|Suf)fix)$`)
	regexpCalls  = regexp.MustCompile(`\.(MatchString|Find(All)?String\w*)$`)
	messageNames = regexp.MustCompile(`(?i)(^|\.)(detail|reason|advice|message|fault|refusal|problem|warning|sentence|why|lasterror)$`)
	phrase       = regexp.MustCompile(`\w[ ,:;]+\w|[;:.] \w`)
)

// messageReads returns where a function searches or compares a message.
func messageReads(function *ast.FuncDecl) (found []token.Pos) {
	errorTexts := map[string]bool{} // variables
	isErrorText := func(e ast.Expr) bool {
		text := types.ExprString(e)
		return errorTexts[text] || strings.HasSuffix(text, ".Error()")
	}
	isMessage := func(e ast.Expr) bool { return isErrorText(e) || messageNames.MatchString(types.ExprString(e)) }

	// Fields such as Reason also hold codes, which have no spaces.
	isPhrase := func(e ast.Expr) bool {
		literal, ok := e.(*ast.BasicLit)
		return ok && phrase.MatchString(literal.Value)
	}

	reads := func(call *ast.CallExpr) bool {
		called := types.ExprString(call.Fun)
		if regexpCalls.MatchString(called) && len(call.Args) > 0 {
			return isErrorText(call.Args[0])
		}
		if !searchCalls.MatchString(called) {
			return false
		}

		text, sought := call.Args[0], call.Args[1]

		// Taking the first line, or dropping a period, works for any wording.
		if layout := types.ExprString(sought); layout == `"\n"` || layout == `"."` {
			return false
		}

		_, isName := sought.(*ast.Ident)
		_, isImportedName := sought.(*ast.SelectorExpr)
		mayBePhrase := isPhrase(sought) || isName || isImportedName
		return isErrorText(text) || isErrorText(sought) || (isMessage(text) && mayBePhrase)
	}

	ast.Inspect(function, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.AssignStmt:
			if name, ok := node.Lhs[0].(*ast.Ident); ok && node.Tok == token.DEFINE && isErrorText(node.Rhs[0]) {
				errorTexts[name.Name] = true
			}
		case *ast.CallExpr:
			if reads(node) {
				found = append(found, node.Pos())
			}
		case *ast.BinaryExpr:
			compares := node.Op == token.EQL || node.Op == token.NEQ
			if compares && isMessage(node.X) && isPhrase(node.Y) {
				found = append(found, node.Pos())
			}
		case *ast.SwitchStmt:
			hasPhrase := func(clause ast.Stmt) bool { return slices.ContainsFunc(clause.(*ast.CaseClause).List, isPhrase) }
			if node.Tag != nil && isMessage(node.Tag) && slices.ContainsFunc(node.Body.List, hasPhrase) {
				found = append(found, node.Pos())
			}
		}
		return true
	})
	return found
}
