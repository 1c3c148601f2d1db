package condition

import (
	"slices"
	"strings"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
)

// Names lists the names that a condition spells out.
type Names struct {
	// Arguments has the path of each argument that the condition reads or tests for, such as [amount value]. An empty
	// path means that it reads args as a whole.
	Arguments [][]string
	Kept      []string // arguments of earlier calls

	Tools    []Literal // compared with the name of this call's tool, or of an earlier call's
	Programs []Literal
}

// Literal is a string that a condition compares with a name.
type Literal struct {
	Text     string
	Function string // such as "startsWith"; "" if the whole name is compared
	Folding  string // "lowerAscii" or "upperAscii" if the name is converted first
}

// FindNames returns the names in a condition, or none if it is invalid.
func FindNames(text string) (names Names) {
	env, err := environment()
	if err != nil {
		return names
	}
	parsed, issues := env.Parse(text)
	if issues.Err() != nil {
		return names
	}

	for _, expr := range ast.MatchDescendants(ast.NavigateAST(parsed.NativeRep()), ast.AllMatcher()) {
		names.addArgument(expr)
		if expr.Kind() == ast.CallKind {
			names.addComparison(expr.AsCall().FunctionName(), expr.Children())
		}
	}

	slices.SortFunc(names.Arguments, slices.Compare)
	names.Arguments = slices.CompactFunc(names.Arguments, slices.Equal)
	return names
}

// addArgument adds the argument that an expression reads, unless its parent reads only a field of it.
func (n *Names) addArgument(expr ast.NavigableExpr) {
	path := pathOf(expr)
	if len(path) == 4 && path[0] == "earlier" && path[2] == "args" {
		n.Kept = append(n.Kept, path[3])
	}

	if len(path) == 0 || path[0] != "args" || slices.Contains(path, anyElement) {
		return
	}
	if parent, hasParent := expr.Parent(); hasParent {
		if outer := pathOf(parent); len(outer) > len(path) && !slices.Contains(outer, anyElement) {
			return
		}
	}
	n.Arguments = append(n.Arguments, path[1:])
}

// addComparison adds the literals that a function compares with the name of a tool or a program.
func (n *Names) addComparison(function string, operands []ast.NavigableExpr) {
	if len(operands) != 2 {
		return
	}

	left, right := operands[0], operands[1]
	switch function {
	case operators.Equals, operators.NotEquals:
		n.addLiterals(pathOf(left), "", textsOf(right))
		n.addLiterals(pathOf(right), "", textsOf(left))
	case operators.In:
		n.addLiterals(pathOf(left), "", membersOf(right))
		n.addLiterals(pathOfElement(right), "", textsOf(left))
	case operators.Index:
		n.addLiterals(pathOf(right), "", membersOf(left))
	case overloads.StartsWith, overloads.EndsWith, overloads.Contains, overloads.Matches:
		n.addLiterals(pathOf(left), function, textsOf(right))
	}
}

func (n *Names) addLiterals(path []string, function string, texts []string) {
	variable, folding, _ := strings.Cut(strings.Join(path, "."), ".()")
	for _, text := range texts {
		literal := Literal{Text: text, Function: function, Folding: folding}
		switch variable {
		case "tool", "earlier." + anyElement + ".tool":
			n.Tools = append(n.Tools, literal)
		case "programs." + anyElement:
			n.Programs = append(n.Programs, literal)
		}
	}
}

// anyElement is the step of a path into a list, or into an object by a computed name.
const anyElement = "[]"

// pathOf returns the variable and the fields that an expression reads, or nil. In earlier.exists(c, c.tool == "a"),
// the path of c.tool is [earlier [] tool]. For a name that is not an argument, a last step such as "()lowerAscii"
// records a conversion.
func pathOf(expr ast.NavigableExpr) []string {
	operands := expr.Children()
	switch expr.Kind() {
	case ast.IdentKind:
		if list := rangeOf(expr); list != nil {
			return pathOfElement(list)
		}
		return []string{expr.AsIdent()}
	case ast.SelectKind:
		return extendPath(pathOf(operands[0]), expr.AsSelect().FieldName())
	case ast.CallKind:
		return pathOfCall(expr.AsCall().FunctionName(), operands)
	default:
		return nil
	}
}

func pathOfCall(function string, operands []ast.NavigableExpr) []string {
	switch function {
	case operators.Index:
		if name, isText := operands[1].AsLiteral().(types.String); isText {
			return extendPath(pathOf(operands[0]), string(name))
		}
		return pathOfElement(operands[0])
	case operators.In: // "a" in args is has(args.a), but "a" in args.tags may search a list
		name, isText := operands[0].AsLiteral().(types.String)
		if isText && operands[1].AsIdent() == "args" {
			return extendPath(pathOf(operands[1]), string(name))
		}
	case "lowerAscii", "upperAscii":
		for _, operand := range operands {
			if path := pathOf(operand); len(path) > 0 && path[0] != "args" {
				return extendPath(path, "()"+function)
			}
		}
	}
	return nil
}

func extendPath(path []string, step string) []string {
	if path == nil {
		return nil
	}
	return append(path, step)
}

// pathOfElement returns the path of a list's elements. It follows filter and map.
func pathOfElement(list ast.NavigableExpr) []string {
	if list.Kind() != ast.ComprehensionKind {
		return extendPath(pathOf(list), anyElement)
	}

	// The step of both macros is `result + [element]`, perhaps as the first branch of a conditional.
	step, _ := list.AsComprehension().LoopStep().(ast.NavigableExpr)
	if step.AsCall().FunctionName() == operators.Conditional {
		step = step.Children()[1]
	}
	if step.AsCall().FunctionName() != operators.Add || step.Children()[1].Kind() != ast.ListKind {
		return nil
	}
	return pathOf(step.Children()[1].Children()[0])
}

// rangeOf returns the list that a loop variable ranges over, or nil for any other expression.
func rangeOf(variable ast.NavigableExpr) ast.NavigableExpr {
	for inner := variable; variable.Kind() == ast.IdentKind; {
		outer, hasParent := inner.Parent()
		if !hasParent {
			break
		}
		if outer.Kind() == ast.ComprehensionKind && outer.AsComprehension().IterVar() == variable.AsIdent() {
			if list := outer.Children()[0]; list.ID() != inner.ID() {
				return list
			}
		}
		inner = outer
	}
	return nil
}

// textsOf returns the value of a string literal, or those of a variable that ranges over such literals.
func textsOf(expr ast.NavigableExpr) []string {
	if text, isText := expr.AsLiteral().(types.String); isText {
		return []string{string(text)}
	}
	if list := rangeOf(expr); list != nil {
		return membersOf(list)
	}
	return nil
}

// membersOf returns the strings in a list literal, or the keys of a map literal.
func membersOf(container ast.NavigableExpr) (texts []string) {
	for i, child := range container.Children() {
		isKey := container.Kind() == ast.MapKind && i%2 == 0
		if text, isText := child.AsLiteral().(types.String); isText && (isKey || container.Kind() == ast.ListKind) {
			texts = append(texts, string(text))
		}
	}
	return texts
}
