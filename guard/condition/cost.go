package condition

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"cel.dev/cel-go/common/ast"
	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
	"cel.dev/cel-go/interpreter"
)

// CostMax limits the work of an [Evaluation]. A simple step costs 1.
const CostMax = 1_000_000

// ErrCost indicates that an evaluation has reached [CostMax].
var ErrCost = errors.New("evaluating the conditions exceeds the cost limit for one call: make the call smaller")

const (
	bytesPerStep   = 32 // that a function reads
	matchesPerStep = 32 // of one byte with one instruction of a regular expression
	timeZoneCost   = 500
)

// costEstimator replaces CEL's costs of functions. Those are 1 if the types are known only at run time, as in args.
type costEstimator struct {
	deadline time.Time // after it, each call costs too much; zero is none
	yield    func()    // may be nil
}

func (p costEstimator) isLate() bool { return !p.deadline.IsZero() && time.Now().After(p.deadline) }

// CallCost implements the estimator of CEL, which asks after each call.
func (p costEstimator) CallCost(function, _ string, args []ref.Val, result ref.Val) *uint64 {
	if p.yield != nil {
		p.yield()
	}

	steps := 1
	for _, arg := range args {
		steps += bytesOf(arg) / bytesPerStep
	}

	switch {
	case p.isLate():
		steps = CostMax + 1
	case function == rangeName:
		if elements, isContainer := result.(container); isContainer {
			size, _ := elements.Size().(types.Int)
			steps += int(size)
		}
	case function == advanceName:
		given, _ := args[0].(types.Int)
		steps = int(given)
	case function == "split":
		steps += weigh(result, CostMax)
	case takesTimeZone(function) && len(args) > 1:
		steps += timeZoneCost
	case function == operators.Add:
		// The loops map and filter append in place.
		if _, inPlace := args[0].(traits.MutableLister); !inPlace {
			steps += weigh(result, CostMax)
		}
	}
	return new(uint64(steps))
}

// [addCosts] inserts these functions. They return their last argument, and no condition can name them.
const (
	advanceName = "@advance"
	rangeName   = "@range" // costs the size of its argument; see [sortRange]
)

// sortRange returns what a loop visits. It sorts the keys of a map, because their order can change the loop's
// result and its cost, and auditors must get what the leader got.
func sortRange(elements ref.Val) ref.Val {
	fields, isMap := elements.(traits.Mapper)
	if !isMap {
		return elements
	}

	var keys []ref.Val
	for all := fields.Iterator(); all.HasNext() == types.True; {
		keys = append(keys, all.Next())
	}

	slices.SortFunc(keys, func(a, b ref.Val) int {
		if comparer, isOrdered := a.(traits.Comparer); isOrdered && a.Type() == b.Type() {
			order, _ := comparer.Compare(b).(types.Int)
			return int(order)
		}
		return cmp.Compare(a.Type().TypeName(), b.Type().TypeName())
	})
	return types.NewRefValList(types.DefaultTypeAdapter, keys)
}

// advance is a call that costs as much as its first argument says.
type advance struct{}

func (advance) Function() string   { return advanceName }
func (advance) OverloadID() string { return advanceName }

// charge counts work. At [CostMax] it ends the evaluation, with a panic that CEL recovers.
func charge(frame *interpreter.ExecutionFrame, steps int) {
	frame.CostTracker().EvalUnary(frame, 0, advance{}, types.Int(steps), nil)
}

// weigh returns the cost of reading a whole value. It stops as soon as that is above most.
func weigh(value ref.Val, most int) int {
	steps := 1 + bytesOf(value)/bytesPerStep
	container, isContainer := value.(traits.Iterable)
	if !isContainer {
		return steps
	}

	fields, isObject := value.(traits.Mapper)
	for all := container.Iterator(); steps <= most && all.HasNext() == types.True; {
		next := all.Next()
		steps += weigh(next, most-steps)
		if isObject {
			steps += weigh(fields.Get(next), most-steps)
		}
	}
	return steps
}

func bytesOf(value ref.Val) int {
	if data, isBytes := value.(types.Bytes); isBytes {
		return len(data)
	}
	return len(textOf(value))
}

// costedLiteral is a list or a map that a condition makes. It costs its whole content, because each [x, x] doubles
// that.
type costedLiteral struct{ interpreter.InterpretableV2 }

func (w costedLiteral) Exec(frame *interpreter.ExecutionFrame) ref.Val {
	made := w.InterpretableV2.Exec(frame)
	charge(frame, weigh(made, CostMax))
	return made
}

func (w costedLiteral) Eval(vars interpreter.Activation) ref.Val {
	return interpreter.EvalActivation(vars, w.Exec)
}

// nodesPerStep is how many literals and logical operators in a loop cost 1.
const nodesPerStep = 8

// addCosts rewrites a parsed condition so that it pays for what is free in CEL: the start of a loop, a round that
// calls nothing, as in l.filter(x, false), and the length of a key, as in m[text].
func addCosts(parsed *ast.AST) {
	factory := ast.NewExprFactory()
	lastID := ast.MaxID(parsed)
	newID := func() int64 {
		lastID++
		return lastID
	}
	wrap := func(expr ast.Expr, function string, first ...ast.Expr) {
		inner := factory.NewUnspecifiedExpr(newID())
		inner.SetKindCase(expr)
		expr.SetKindCase(factory.NewCall(expr.ID(), function, append(first, inner)...))
	}

	ast.PostOrderVisit(parsed.Expr(), ast.NewExprVisitor(func(expr ast.Expr) {
		if expr.Kind() == ast.ComprehensionKind {
			loop := expr.AsComprehension()
			wrap(loop.IterRange(), rangeName)

			nodes := 0
			ast.PostOrderVisit(loop.LoopStep(), ast.NewExprVisitor(func(ast.Expr) { nodes++ }))
			wrap(loop.LoopCondition(), advanceName, factory.NewLiteral(newID(), types.Int(1+nodes/nodesPerStep)))
		}

		// Any function pays for the length of its argument, and dyn changes nothing.
		if expr.Kind() == ast.CallKind && expr.AsCall().FunctionName() == operators.Index {
			if key := expr.AsCall().Args()[1]; key.Kind() != ast.LiteralKind {
				wrap(key, "dyn")
			}
		}
	}))
}
