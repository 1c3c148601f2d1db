package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

// TestGuard_MetersStringExpansion keeps a short tool call from filling the memory of a region's leader.
func TestGuard_MetersStringExpansion(t *testing.T) {
	expectNone(t, unmeteredProducts(t, "../.."))

	planted := plant(t, map[string]string{
		"guard/a.go": `package a; var b, c = strings.ReplaceAll(x, y, z), strings.ReplaceAll(x, y, "")`,
	})
	if found := unmeteredProducts(t, planted); len(found) != 1 {
		t.Errorf("found %q, want the one planted product", found)
	}
}

// unmeteredProducts finds the calls whose result grows with a last argument that is not a literal.
func unmeteredProducts(t *testing.T, root string) (findings []string) {
	t.Helper()
	for _, path := range files(t, root, `\.go$`) {
		readsInput := strings.HasPrefix(path, "guard/") || strings.HasPrefix(path, "guard/leaderanalysis/")
		if !readsInput || strings.HasPrefix(path, "guard/internal/work/") || strings.HasSuffix(path, "_test.go") {
			continue
		}

		file, err := parser.ParseFile(token.NewFileSet(), path, read(t, root, path), 0)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if call, isCall := node.(*ast.CallExpr); isCall && isProduct(call) {
				findings = append(findings, path+": "+types.ExprString(call)+" has no limit; use work.Meter")
			}
		}
	}
	return findings
}

func isProduct(call *ast.CallExpr) bool {
	switch types.ExprString(call.Fun) {
	case "strings.ReplaceAll", "strings.Repeat", "strings.Join", "bytes.ReplaceAll", "bytes.Repeat", "slices.Repeat":
		switch last := call.Args[len(call.Args)-1].(type) {
		case *ast.BasicLit:
			return false
		case *ast.Ident:
			return last.Obj == nil || last.Obj.Kind != ast.Con
		}
		return true
	}
	return false
}
