package condition

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // a container often has no time zones

	"cel.dev/cel-go/cel"
	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"

	"github.com/bizra/bizra/governance/constitution"
)

// These limits bound the work of the parser and of the type checker.
const (
	nestingMax  = 32
	loopsMax    = 16
	literalsMax = 48 // lists and maps; each map and filter has two
)

var environment = sync.OnceValues(func() (*cel.Env, error) {
	object := cel.MapType(cel.StringType, cel.DynType)
	anything := cel.TypeParamType("T")
	texts := cel.ListType(cel.StringType)

	return cel.NewEnv(
		cel.Variable("tool", cel.StringType),
		cel.Variable("args", object),
		cel.Variable("context", object),
		cel.Variable("now", cel.TimestampType),
		cel.Variable("texts", texts),
		cel.Variable("programs", texts),
		cel.Variable("earlier", cel.ListType(object)),

		// Other functions of CEL's extension for strings need quadratic time or memory before their cost is counted.
		textFunction("lowerAscii", func(text string) string { return shiftLetters(text, 'A', 'a') }),
		textFunction("upperAscii", func(text string) string { return shiftLetters(text, 'a', 'A') }),
		textFunction("trim", strings.TrimSpace),
		cel.Function("split", cel.MemberOverload("split", []*cel.Type{cel.StringType, cel.StringType}, texts,
			cel.BinaryBinding(split))),

		cel.Function(rangeName, cel.Overload(rangeName, []*cel.Type{anything}, anything, cel.UnaryBinding(sortRange))),
		cel.Function(advanceName, cel.Overload(advanceName, []*cel.Type{cel.IntType, cel.BoolType}, cel.BoolType,
			cel.BinaryBinding(func(_, goesOn ref.Val) ref.Val { return goesOn }))),

		cel.CrossTypeNumericComparisons(true),
		cel.EnableErrorOnBadPresenceTest(true),
		cel.ParserExpressionSizeLimit(constitution.ConditionBytesMax),
		cel.ParserRecursionLimit(nestingMax),
		cel.ASTValidators(cel.ValidateDurationLiterals(), cel.ValidateTimestampLiterals()),
	)
})

func textFunction(name string, change func(string) string) cel.EnvOption {
	binding := cel.UnaryBinding(func(text ref.Val) ref.Val { return types.String(change(textOf(text))) })
	return cel.Function(name, cel.MemberOverload(name, []*cel.Type{cel.StringType}, cel.StringType, binding))
}

// shiftLetters replaces the alphabet that begins at from with the one that begins at to.
func shiftLetters(text string, from, to rune) string {
	return strings.Map(func(r rune) rune {
		if from <= r && r <= from+'z'-'a' {
			return r - from + to
		}
		return r
	}, text)
}

// split stops at a number of parts that costs too much anyway.
func split(text, separator ref.Val) ref.Val {
	return types.NewStringList(types.DefaultTypeAdapter, strings.SplitN(textOf(text), textOf(separator), CostMax+1))
}

// Uses says what a condition reads.
type Uses struct {
	Variables []string // such as "args" and "earlier", sorted
	Kept      []string // arguments of earlier calls, sorted
	Never     bool     // it is false for every call; not all such conditions are found

	// MixesClaim says that a part that reads only the call makes the condition true by itself, while another part reads
	// context or earlier. The leader then evaluates neither.
	MixesClaim bool
}

// Check compiles a condition. The error is one line, and says what is wrong.
func Check(text string) (Uses, error) {
	cache := NewCache()
	condition, err := cache.get(text)
	if err != nil {
		return Uses{}, err
	}

	// If it is false although no variable can be read, it depends on none.
	blind := cache.Begin(&Facts{})
	blind.Hide(condition.uses.Variables...)
	holds, _ := blind.Evaluate(text)

	uses := condition.uses
	uses.Never = !holds
	return uses, nil
}

// MayReadEarlier reports whether a condition may read the variable earlier. It compiles nothing.
func MayReadEarlier(text string) bool { return strings.Contains(text, "earlier") }

type compiled struct {
	program cel.Program
	uses    Uses
}

func compile(text string) (*compiled, error) {
	env, err := environment()
	if err != nil {
		return nil, err
	}

	parsed, issues := env.Parse(text)
	if issues.Err() != nil {
		return nil, firstIssue(issues)
	}
	uses, err := inspect(parsed.NativeRep().Expr())
	if err != nil {
		return nil, err
	}

	uses.MixesClaim = readsClaim(uses.Variables) && hasCheckOfCall(parsed.NativeRep().Expr(), false)

	addCosts(parsed.NativeRep())
	checked, issues := env.Check(parsed)
	if issues.Err() != nil {
		return nil, firstIssue(issues)
	}
	if result := checked.OutputType(); result.Kind() != types.BoolKind && result.Kind() != types.DynKind {
		return nil, fmt.Errorf("the condition must evaluate to true or false, but has type %s", result)
	}

	program, err := env.Program(checked, cel.CostTracking(costEstimator{}), cel.CustomDecoratorV2(makeStrict))
	if err != nil {
		return nil, err
	}
	return &compiled{program: program, uses: uses}, nil
}

func firstIssue(issues *cel.Issues) error {
	issue := issues.Errors()[0]
	message := strings.Join(strings.Fields(issue.Message), " ")
	if strings.HasPrefix(message, "undeclared reference") {
		message += ": available variables are " + strings.Join(variableNames(), ", ")
	}
	if strings.Contains(message, "input 'and'") || strings.Contains(message, "input 'or'") {
		message += `: write && for "and", and || for "or"`
	}
	return fmt.Errorf("column %d: %s", max(issue.Location.Column(), 0)+1, message)
}

func variableNames() []string {
	return []string{"tool", "args", "texts", "programs", "context", "earlier", "now"}
}

// inspection finds what a condition reads, and the mistakes that the type checker does not find.
type inspection struct {
	Uses
	loops, literals int
	err             error
}

func inspect(root ast.Expr) (Uses, error) {
	var found inspection
	ast.PreOrderVisit(root, ast.NewExprVisitor(found.visit))
	if found.literals > literalsMax {
		return Uses{}, errors.New("too many lists and maps: split the condition into several rules")
	}

	found.Variables = slices.Compact(slices.Sorted(slices.Values(found.Variables)))
	found.Kept = slices.Compact(slices.Sorted(slices.Values(found.Kept)))
	return found.Uses, found.err
}

// readsClaim reports whether some of the variables have values that only the agent's machine knows.
func readsClaim(variables []string) bool {
	return slices.Contains(variables, "context") || slices.Contains(variables, "earlier")
}

// hasCheckOfCall reports whether an expression, or its negation, has an alternative that reads args and no claim.
func hasCheckOfCall(expr ast.Expr, isNegated bool) bool {
	alternatives := operators.LogicalOr
	if isNegated {
		alternatives = operators.LogicalAnd
	}

	switch call := expr.AsCall(); call.FunctionName() {
	case operators.LogicalNot:
		return hasCheckOfCall(call.Args()[0], !isNegated)
	case alternatives:
		hasCheck := func(operand ast.Expr) bool { return hasCheckOfCall(operand, isNegated) }
		return slices.ContainsFunc(call.Args(), hasCheck)
	}

	uses, _ := inspect(expr) // the whole condition has passed
	return slices.Contains(uses.Variables, "args") && !readsClaim(uses.Variables)
}

func (in *inspection) visit(expr ast.Expr) {
	switch expr.Kind() {
	case ast.IdentKind:
		if slices.Contains(variableNames(), expr.AsIdent()) {
			in.Variables = append(in.Variables, expr.AsIdent())
		}
	case ast.ComprehensionKind:
		in.visitLoop(expr.AsComprehension())
	case ast.CallKind:
		in.checkTimeZone(expr.AsCall())
	case ast.StructKind:
		in.err = errors.New("conditions can't construct Protocol Buffers messages")
	case ast.ListKind:
		in.literals++
	case ast.MapKind:
		in.literals++

		// Each {x: x} would double the size of a type.
		for _, entry := range expr.AsMap().Entries() {
			if entry.AsMapEntry().Key().Kind() != ast.LiteralKind {
				in.err = errors.New(`map keys must be literals, as in {"EUR": 100}`)
			}
		}
	default:
	}
}

func (in *inspection) visitLoop(loop ast.ComprehensionExpr) {
	in.loops++
	if in.loops > loopsMax {
		in.err = fmt.Errorf("more than %d loops: split the condition into several rules", loopsMax)
	}
	if loop.IterRange().AsIdent() != "earlier" {
		return
	}

	// fieldOf returns "args" for c.args, and "" for what is no field of the loop's call.
	fieldOf := func(expr ast.Expr) string {
		if expr.Kind() != ast.SelectKind || expr.AsSelect().Operand().AsIdent() != loop.IterVar() {
			return ""
		}
		return expr.AsSelect().FieldName()
	}
	ast.PreOrderVisit(loop.LoopStep(), ast.NewExprVisitor(func(expr ast.Expr) {
		if field := fieldOf(expr); !slices.Contains([]string{"", "tool", "at", "done", "args"}, field) {
			in.err = fmt.Errorf("earlier calls have no field %q: available fields are tool, at, done and args", field)
		}
		if expr.Kind() == ast.SelectKind && fieldOf(expr.AsSelect().Operand()) == "args" {
			in.Kept = append(in.Kept, expr.AsSelect().FieldName())
		}
	}))
}

func (in *inspection) checkTimeZone(call ast.CallExpr) {
	if !takesTimeZone(call.FunctionName()) || len(call.Args()) != 1 {
		return
	}

	zone := textOf(call.Args()[0].AsLiteral())
	isOffset := strings.Contains(zone, ":")
	if _, err := time.LoadLocation(zone); err != nil && !isOffset {
		in.err = fmt.Errorf(`unknown time zone %q: use a value such as "Europe/Berlin" or "+01:00"`, zone)
	}
}

// takesTimeZone is true for getHours and its like.
func takesTimeZone(function string) bool { return strings.HasPrefix(function, "get") }
