// Command detlint reports code that could make state machine replicas diverge and that golangci-lint misses: map
// iteration, goroutines, and floats that processors round differently. Run it as
//
//	go run ./test/detlint ./fsm/... ./protocol/... ./governance/... ./internal/enum ./internal/exact ./pci/...
//
// The exit code is 3 if there are findings, and 1 on failure. To suppress a false positive, add a comment with a
// reason:
//
//	for k := range m { //detlint:allow the keys are sorted below
//
// On floats: the language permits fusing x*y + z "possibly across statements". Only an explicit conversion prevents it
// (specification, Floating-point operators). So every product must be written as float64(x*y), not only those next to a
// sum. Products inside a larger product or quotient need no conversion.
package main

import (
	"errors"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/passes/inspect"
	"golang.org/x/tools/go/analysis/singlechecker"
	"golang.org/x/tools/go/ast/edge"
	"golang.org/x/tools/go/ast/inspector"
)

func main() { singlechecker.Main(analyzer()) }

func analyzer() *analysis.Analyzer {
	return &analysis.Analyzer{
		Name:     "detlint",
		Doc:      "report what could make two replicas of the state machine differ",
		Requires: []*analysis.Analyzer{inspect.Analyzer},
		Run:      run,
	}
}

func run(pass *analysis.Pass) (any, error) {
	// These packages are the disk itself and the kits for tests. The state machine runs none of their logic.
	if slices.Contains([]string{"pebblestore", "storetest", "fsmtest", "fsmrig"}, pass.Pkg.Name()) {
		return nil, nil
	}

	syntax, ok := pass.ResultOf[inspect.Analyzer].(*inspector.Inspector)
	if !ok {
		return nil, errors.New("the inspect pass gave no syntax")
	}

	for cursor := range syntax.Root().Children() {
		file, ok := cursor.Node().(*ast.File)
		if !ok || strings.HasSuffix(pass.Fset.Position(file.Package).Filename, "_test.go") {
			continue
		}
		c := &checker{pass: pass, allowed: map[int]*ast.Comment{}}
		c.readDirectives(file)
		c.file(cursor)
		for _, unused := range c.allowed {
			pass.Reportf(unused.Pos(), "this directive allows nothing")
		}
	}

	return nil, nil
}

// checker checks one file.
type checker struct {
	pass    *analysis.Pass
	allowed map[int]*ast.Comment // unused directives by line
}

func (c *checker) line(pos token.Pos) int { return c.pass.Fset.Position(pos).Line }

func (c *checker) readDirectives(file *ast.File) {
	for _, group := range file.Comments {
		for _, comment := range group.List {
			if reason, ok := strings.CutPrefix(comment.Text, "//detlint:allow"); ok && strings.TrimSpace(reason) != "" {
				c.allowed[c.line(comment.Pos())] = comment
			} else if strings.HasPrefix(comment.Text, "//detlint:") {
				c.pass.Reportf(comment.Pos(), "write //detlint:allow and a reason")
			}
		}
	}
}

func (c *checker) report(pos token.Pos, text string) {
	if line := c.line(pos); c.allowed[line] != nil {
		delete(c.allowed, line)
		return
	}
	c.pass.Reportf(pos, "%s", text)
}

func (c *checker) file(root inspector.Cursor) {
	for cursor := range root.Preorder(
		(*ast.Ident)(nil), (*ast.GoStmt)(nil), (*ast.SelectStmt)(nil), (*ast.RangeStmt)(nil),
		(*ast.BinaryExpr)(nil), (*ast.AssignStmt)(nil), (*ast.CallExpr)(nil)) {
		switch node := cursor.Node().(type) {
		case *ast.Ident:
			c.iterator(cursor, node)
		case *ast.GoStmt:
			c.report(node.Pos(), "goroutines run in an order of their own")
		case *ast.SelectStmt:
			c.report(node.Pos(), "select takes any of the cases that are ready")
		case *ast.RangeStmt:
			c.rangeStmt(node)
		case *ast.BinaryExpr:
			c.product(cursor, node)
		case *ast.AssignStmt:
			c.productAssign(node)
		case *ast.CallExpr:
			c.conversion(node)
		}
	}
}

func (c *checker) rangeStmt(node *ast.RangeStmt) {
	if !anyTerm(c.pass.TypesInfo.TypeOf(node.X), isMap) {
		return
	}
	if isBlank(node.Key) && isBlank(node.Value) {
		return // the loop only counts, so the order does not matter
	}
	c.report(node.Pos(),
		"a map is ranged over in random order; range over slices.Sorted(maps.Keys(m)), "+
			"or say why the order does not show")
}

func isBlank(e ast.Expr) bool {
	if e == nil {
		return true
	}
	id, ok := e.(*ast.Ident)
	return ok && id.Name == "_"
}

func isMap(t types.Type) bool {
	_, ok := t.Underlying().(*types.Map)
	return ok
}

// iterator reports the iterators of package maps, unless slices.Sorted or a similar function sorts the result.
func (c *checker) iterator(cursor inspector.Cursor, id *ast.Ident) {
	if isFunc(c.pass.TypesInfo.Uses[id], "maps", "Keys", "Values", "All") && !c.isSorted(cursor) {
		c.report(id.Pos(),
			"maps."+id.Name+": yields in random order; wrap it in slices.Sorted, "+
				"slices.SortedFunc or slices.SortedStableFunc")
	}
}

func isFunc(obj types.Object, path string, names ...string) bool {
	return obj != nil && obj.Pkg() != nil && obj.Pkg().Path() == path && slices.Contains(names, obj.Name())
}

// isSorted reports whether the function at cursor is called as an argument of a function that sorts.
func (c *checker) isSorted(cursor inspector.Cursor) bool {
	if cursor.ParentEdgeKind() == edge.SelectorExpr_Sel {
		cursor = cursor.Parent()
	}
	if cursor.ParentEdgeKind() != edge.CallExpr_Fun || cursor.Parent().ParentEdgeKind() != edge.CallExpr_Args {
		return false
	}

	outer, ok := cursor.Parent().Parent().Node().(*ast.CallExpr)
	if !ok {
		return false
	}

	selector, ok := ast.Unparen(outer.Fun).(*ast.SelectorExpr)
	return ok && isFunc(c.pass.TypesInfo.Uses[selector.Sel], "slices", "Sorted", "SortedFunc", "SortedStableFunc")
}

// anyTerm reports whether is returns true for t. For a type parameter, it checks the types in its constraint.
func anyTerm(t types.Type, is func(types.Type) bool) bool {
	if t == nil {
		return false
	}
	parameter, ok := types.Unalias(t).(*types.TypeParam)
	if !ok {
		return is(t)
	}
	return anyTermOf(parameter.Constraint(), is)
}

func anyTermOf(constraint types.Type, is func(types.Type) bool) bool {
	switch u := constraint.Underlying().(type) {
	case *types.Interface:
		for embedded := range u.EmbeddedTypes() {
			if union, ok := embedded.(*types.Union); ok {
				for term := range union.Terms() {
					if anyTermOf(term.Type(), is) {
						return true
					}
				}
			} else if anyTermOf(embedded, is) {
				return true
			}
		}
		return false
	default:
		return is(constraint)
	}
}
