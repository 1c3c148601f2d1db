package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strings"
)

// mutant switches off one check, by forcing a condition to one value.
type mutant struct {
	name      string // has no line number, so it survives edits elsewhere
	number    int    // activates it in the instrumented code
	guarantee string
	file      string
	line      int
	from, to  int // byte offsets of the condition
	forced    bool
}

var (
	errorTest = regexp.MustCompile(`^\w*[eE]rr\d? [!=]= nil$`)
	checkCall = regexp.MustCompile(
		`\b([vV]erif\w*|[cC]heck\w*|admit\w*|validate\w*|refuse\w*|may\w*|Open\w*|Contains|Adopt)\(`)
)

// generator finds the mutants of one file.
type generator struct {
	file      string
	source    string
	positions *token.FileSet
	function  string
	mutants   []*mutant
	named     map[string]int // how often each name has occurred
}

// generate returns the mutants of a file:
//
//   - the condition of an if or a case is false;
//   - an operand of || is false, or an operand of && is true;
//   - a comparison that is returned is true.
//
// A test of an error counts only if a check has returned it. The others pass on I/O failures.
func generate(file, source string) ([]*mutant, error) {
	gen := &generator{file: file, source: source, positions: token.NewFileSet(), named: map[string]int{}}
	parsed, err := parser.ParseFile(gen.positions, file, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}

	for _, declaration := range parsed.Decls {
		if function, ok := declaration.(*ast.FuncDecl); ok {
			gen.addFunction(function)
		}
	}
	return gen.mutants, nil
}

func (g *generator) addFunction(function *ast.FuncDecl) {
	g.function = function.Name.Name
	afterCheck := false // the latest assignment has called a check

	ast.Inspect(function, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.AssignStmt:
			afterCheck = checkCall.MatchString(g.text(node))
		case *ast.IfStmt:
			if node.Init != nil {
				afterCheck = checkCall.MatchString(g.text(node.Init))
			}
			g.add(node.Cond, false, afterCheck)
		case *ast.SwitchStmt:
			for _, condition := range caseConditions(node) {
				g.add(condition, false, afterCheck)
			}
		case *ast.ReturnStmt:
			for _, result := range node.Results {
				if operator(result).Precedence() == token.EQL.Precedence() {
					g.add(result, true, afterCheck)
				}
			}
		case *ast.BinaryExpr:
			if node.Op == token.LAND || node.Op == token.LOR {
				g.add(node.X, node.Op == token.LAND, afterCheck)
				g.add(node.Y, node.Op == token.LAND, afterCheck)
			}
		}
		return true
	})
}

// caseConditions returns the conditions of a switch without a tag.
func caseConditions(node *ast.SwitchStmt) (conditions []ast.Expr) {
	for _, statement := range node.Body.List {
		if clause, ok := statement.(*ast.CaseClause); ok && node.Tag == nil {
			conditions = append(conditions, clause.List...)
		}
	}
	return conditions
}

func operator(expr ast.Expr) token.Token {
	if binary, ok := ast.Unparen(expr).(*ast.BinaryExpr); ok {
		return binary.Op
	}
	return token.ILLEGAL
}

func (g *generator) add(condition ast.Expr, forced, afterCheck bool) {
	// The operands of such a condition are mutants themselves, and harder to kill.
	op := operator(condition)
	if (op == token.LOR && !forced) || (op == token.LAND && forced) {
		return
	}

	text := g.text(condition)
	if errorTest.MatchString(text) && !afterCheck {
		return
	}

	name := fmt.Sprintf("%s %s: %s => %t", g.file, g.function, text, forced)
	g.named[name]++
	if count := g.named[name]; count > 1 {
		name = fmt.Sprintf("%s (%d)", name, count)
	}

	begin := g.positions.Position(condition.Pos())
	g.mutants = append(g.mutants, &mutant{
		name:   name,
		file:   g.file,
		line:   begin.Line,
		from:   begin.Offset,
		to:     g.positions.Position(condition.End()).Offset,
		forced: forced,
	})
}

// text returns the source of a node on one line.
func (g *generator) text(node ast.Node) string {
	from := g.positions.Position(node.Pos()).Offset
	to := g.positions.Position(node.End()).Offset
	return strings.Join(strings.Fields(g.source[from:to]), " ")
}

// instrument wraps the condition of each mutant in a call of mutant.Force. Line numbers stay the same.
func instrument(source, runtimePackage string, mutants []*mutant) string {
	type insertion struct {
		offset, span int
		text         string
	}

	packageClause := regexp.MustCompile(`(?m)^package \w+`).FindStringIndex(source)
	insertions := []insertion{{offset: packageClause[1], text: fmt.Sprintf("; import %q", runtimePackage)}}
	for _, m := range mutants {
		call := fmt.Sprintf("mutant.Force(%d, %t, ", m.number, m.forced)
		insertions = append(insertions, insertion{m.from, m.to - m.from, call}, insertion{offset: m.to, text: ")"})
	}

	// Of two conditions that begin together, the longer one contains the other.
	slices.SortFunc(insertions, func(a, b insertion) int { return cmp.Or(a.offset-b.offset, b.span-a.span) })

	var out strings.Builder
	copied := 0
	for _, next := range insertions {
		out.WriteString(source[copied:next.offset])
		out.WriteString(next.text)
		copied = next.offset
	}
	return out.String() + source[copied:]
}
