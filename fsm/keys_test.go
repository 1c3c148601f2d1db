package fsm_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestKeyOwnership checks that each key of the store has one owner, and that no other package can name it.
//
// A package declares its keys as constants: a kv.Prefix, or the byte of a table. The compiler keeps these private. This
// test rules out the ways around that: exporting a prefix, declaring it twice, and spelling out a key.
func TestKeyOwnership(t *testing.T) {
	sources := machineSources(t)
	keys, violations := checkKeys(sources)
	for _, violation := range violations {
		t.Error(violation)
	}

	for _, owner := range []string{".", "ledger", "registry", "attestation"} {
		if !slices.ContainsFunc(keys, func(key declaredKey) bool { return key.owner == owner }) {
			t.Errorf("found no key of package %s, so this test no longer recognizes declarations", owner)
		}
	}
}

// machineSources parses the code of package fsm and the packages below it that use its store, by file name.
func machineSources(t *testing.T) map[string]*ast.File {
	t.Helper()

	sources := map[string]*ast.File{}
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, file fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if file.IsDir() && (name == "store" || name == "testdata") {
			return fs.SkipDir
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}

		text, err := os.ReadFile(name)
		sources[name] = parseSource(t, name, string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sources
}

func parseSource(t *testing.T, name, text string) *ast.File {
	t.Helper()

	file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// declaredKey is what all keys of one kind begin with.
type declaredKey struct {
	owner string // directory
	name  string
	begin string
}

func checkKeys(sources map[string]*ast.File) (keys []declaredKey, violations []string) {
	for name, file := range sources {
		keys = append(keys, declaredKeys(path.Dir(name), file)...)
	}

	for i, key := range keys {
		if len(key.begin) > 1 && ast.IsExported(key.name) {
			violations = append(violations, fmt.Sprintf("%s exports the prefix %s", key.owner, key.name))
		}
		for _, other := range keys[:i] {
			if strings.HasPrefix(key.begin, other.begin) || strings.HasPrefix(other.begin, key.begin) {
				violations = append(violations, fmt.Sprintf("the key %v overlaps with %v", key, other))
			}
		}
	}

	for name, file := range sources {
		if path.Dir(name) == "internal/kv" {
			continue
		}
		for node := range ast.Preorder(file) {
			if misuse := keyMisuse(path.Dir(name), node, keys); misuse != "" {
				violations = append(violations, name+" "+misuse)
			}
		}
	}
	return keys, violations
}

var tableName = regexp.MustCompile(`^([kK]ey|prefix)[A-Z]`)

func declaredKeys(owner string, file *ast.File) (keys []declaredKey) {
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.ValueSpec)
		if !ok {
			continue
		}

		for i, value := range spec.Values {
			name := spec.Names[i].Name
			text, kind := literalOf(value)
			if spec.Type != nil && types.ExprString(spec.Type) == "kv.Prefix" {
				keys = append(keys, declaredKey{owner, name, "S" + text})
			} else if kind == token.CHAR && tableName.MatchString(name) {
				keys = append(keys, declaredKey{owner, name, text})
			}
		}
	}
	return keys
}

// literalOf returns the value of a string or character literal. kind is [token.ILLEGAL] for any other node.
func literalOf(node ast.Node) (text string, kind token.Token) {
	if literal, ok := node.(*ast.BasicLit); ok {
		if text, err := strconv.Unquote(literal.Value); err == nil {
			return text, literal.Kind
		}
	}
	return "", token.ILLEGAL
}

// keyMisuse says how a node in a package makes a key without a declared constant, or returns "".
func keyMisuse(pkg string, node ast.Node, keys []declaredKey) string {
	if selector, ok := node.(*ast.SelectorExpr); ok && pkg != "." && types.ExprString(selector) == "kv.State" {
		return "uses kv.State, which covers the records of all modules"
	}

	if text, kind := literalOf(node); kind == token.STRING {
		for _, key := range keys {
			// A prefix without a slash is an ordinary word, such as "voters".
			isPrefix := strings.HasSuffix(key.begin, "/") && strings.HasPrefix("S"+text, key.begin)
			isKey := len(key.begin) > 1 && strings.HasPrefix(text, key.begin)
			if isKey || (isPrefix && key.owner != pkg) {
				return fmt.Sprintf("spells out %q, a key of %s", text, key.owner)
			}
		}
	}

	if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "kv.Prefix" {
		return "spells out a prefix: " + types.ExprString(call)
	}
	if operand := keyOperand(node); operand != nil {
		if text, kind := literalOf(operand); kind != token.ILLEGAL {
			return fmt.Sprintf("spells out the key %q", text)
		}
	}
	return ""
}

// keyOperand returns the part of a node in which a literal would become a prefix or a table, or nil.
func keyOperand(node ast.Node) ast.Expr {
	switch node := node.(type) {
	case *ast.CallExpr:
		name, _, _ := strings.Cut(types.ExprString(node.Fun), "[")
		position, takesKey := map[string]int{"kv.Numbered": 0, "kv.List": 1, "kv.Each": 1, "kv.ScanTable": 2}[name]
		if takesKey {
			return node.Args[position]
		}
	case *ast.KeyValueExpr:
		if types.ExprString(node.Key) == "Prefix" {
			return node.Value
		}
	case *ast.CompositeLit:
		if node.Type != nil && types.ExprString(node.Type) == "[]byte" && len(node.Elts) > 0 {
			return node.Elts[0]
		}
	}
	return nil
}

// TestKeyOwnership_FindsViolations adds one bad declaration at a time to the real sources.
func TestKeyOwnership_FindsViolations(t *testing.T) {
	sources := machineSources(t)
	for _, c := range []struct{ code, want string }{
		{`const stateAgent kv.Prefix = "agent/"`, "overlaps"},
		{`const stateAll kv.Prefix = "access/"`, "overlaps"},
		{`const stateOne kv.Prefix = "agent/alice"`, "overlaps"},
		{`const keyRow = 'R'`, "overlaps"},
		{`const StateNew kv.Prefix = "new/"`, "exports"},
		{`var voters kv.Prefix = "voters"`, "overlaps"},
		{`var _ = kv.Prefix(name).Key("")`, "spells out"},
		{`var _ = kv.Each(tx, "voters", visit)`, "spells out"},
		{`var _ = kv.Numbered('R', 1)`, "spells out"},
		{`var _ = module.Sweeper{Prefix: "voters"}`, "spells out"},
		{`var _ = []byte{'M'}`, "spells out"},
		{`var _ = []byte("Svoters")`, "spells out"},
		{`var _ = helper("agent/")`, "spells out"},
		{`var _ = append([]byte{kv.State}, name...)`, "uses kv.State"},
	} {
		sources["approvals/bad.go"] = parseSource(t, "bad.go", "package approvals\n"+c.code)
		_, violations := checkKeys(sources)
		if !slices.ContainsFunc(violations, func(found string) bool { return strings.Contains(found, c.want) }) {
			t.Errorf("%s: got the violations %q, want one with %q", c.code, violations, c.want)
		}
	}
}
