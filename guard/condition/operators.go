package condition

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"regexp/syntax"
	"strconv"
	"strings"

	"cel.dev/cel-go/common/operators"
	"cel.dev/cel-go/common/overloads"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
	"cel.dev/cel-go/interpreter"
)

// In CEL, "true" == true is false. But many tools take one for the other, so `args.force == true` would let the string
// pass. The operators here return an error instead. They also mix whole numbers with others, as JSON does.

// makeStrict replaces the steps of a program that would be too lenient, or too cheap.
func makeStrict(step interpreter.InterpretableV2) (interpreter.InterpretableV2, error) {
	if made, isMade := step.(interpreter.InterpretableConstructor); isMade && len(made.InitVals()) > 0 {
		return costedLiteral{step}, nil
	}
	call, isCall := step.(interpreter.InterpretableCall)
	if !isCall {
		return step, nil
	}

	name := call.Function()
	switch {
	case name == overloads.TypeConvertDouble:
		return interpreter.NewCall(call.ID(), name, "", call.Args(), convertToDouble), nil
	case name == overloads.TypeConvertString:
		return interpreter.NewCall(call.ID(), name, "", call.Args(), convertToString), nil
	case name == overloads.TypeConvertDuration:
		return interpreter.NewCall(call.ID(), name, "", call.Args(), convertToDuration), nil
	case len(call.Args()) != 2:
		return step, nil
	}

	strict := &operator{id: call.ID(), left: call.Args()[0], right: call.Args()[1], cost: weighBoth}
	switch name {
	case operators.Equals, operators.NotEquals:
		if constantOf(strict.left) == types.NullValue || constantOf(strict.right) == types.NullValue {
			return step, nil
		}
		strict.apply = equal
		if name == operators.NotEquals {
			strict.apply = notEqual
		}
	case operators.Less, operators.LessEquals, operators.Greater, operators.GreaterEquals:
		strict.apply = func(left, right ref.Val) ref.Val { return compareOrder(name, left, right) }
	case operators.In:
		strict.apply = isIn
	case overloads.Matches:
		err := strict.compilePattern()
		return strict, err
	case operators.Add, operators.Subtract, operators.Multiply, operators.Divide, operators.Modulo:
		apply := func(args ...ref.Val) ref.Val { return calculate(name, args[0], args[1]) }
		return interpreter.NewCall(call.ID(), name, "", call.Args(), apply), nil
	default:
		return step, nil
	}
	return strict, nil
}

var plainDecimal = regexp.MustCompile(`^-?[0-9]{1,40}(\.[0-9]{1,40})?$`)

// exactDigitsMax is the number of significant digits up to which two decimals never round to the same double.
const exactDigitsMax = 15

// convertToDouble converts a string or an integer only if that loses no digit. CEL would round it,
// and would misread a string of more than 800 digits by any factor.
func convertToDouble(args ...ref.Val) ref.Val {
	if args[0].Type() == types.DoubleType {
		return args[0]
	}

	text := textOf(args[0].ConvertToType(types.StringType))
	significant := strings.Trim(strings.Replace(text, ".", "", 1), "-0")
	if !plainDecimal.MatchString(text) || len(significant) > exactDigitsMax {
		return types.NewErr("%.40q is not a decimal number of at most %d digits, such as 19.99", text, exactDigitsMax)
	}
	return args[0].ConvertToType(types.DoubleType)
}

// durationBytesMax is too short for the two parts of 2⁶³ ns whose sum [time.ParseDuration] takes for 0.
const durationBytesMax = 32

func convertToDuration(args ...ref.Val) ref.Val {
	if len(textOf(args[0])) > durationBytesMax {
		return types.NewErr("a duration must have at most %d characters", durationBytesMax)
	}
	return args[0].ConvertToType(types.DurationType)
}

// convertToString writes a number without an exponent. CEL would turn the account 1234567 into "1.234567e+06".
func convertToString(args ...ref.Val) ref.Val {
	number, isDouble := args[0].(types.Double)
	switch {
	case args[0] == types.NullValue:
		return types.NewErr("null is not a string")
	case !isDouble:
		return args[0].ConvertToType(types.StringType)
	case number == 0: // or -0
		return types.String("0")
	default:
		return types.String(strconv.FormatFloat(float64(number), 'f', -1, 64))
	}
}

// constantOf returns nil for a step that is no literal.
func constantOf(step interpreter.InterpretableV2) ref.Val {
	if constant, isConstant := step.(interpreter.InterpretableConst); isConstant {
		return constant.Value()
	}
	return nil
}

// operator is a function of two values whose cost is counted before it runs.
type operator struct {
	id          int64
	left, right interpreter.InterpretableV2
	cost        func(left, right ref.Val) int
	apply       func(left, right ref.Val) ref.Val
}

func (o *operator) ID() int64 { return o.id }

func (o *operator) Eval(vars interpreter.Activation) ref.Val {
	return interpreter.EvalActivation(vars, o.Exec)
}

func (o *operator) Exec(frame *interpreter.ExecutionFrame) ref.Val {
	left := o.left.Exec(frame)
	if types.IsError(left) {
		return left
	}
	right := o.right.Exec(frame)
	if types.IsError(right) {
		return right
	}

	charge(frame, o.cost(left, right))
	return o.apply(left, right)
}

func weighBoth(left, right ref.Val) int { return weigh(left, CostMax) + weigh(right, CostMax) }

// instructionsMax limits a compiled regular expression. x{1000} has a thousand.
const instructionsMax = 4096

// compilePattern makes o the function matches.
func (o *operator) compilePattern() error {
	pattern, isLiteral := constantOf(o.right).(types.String)
	if !isLiteral {
		return errors.New("the pattern for matches must be a string literal: " +
			"use contains or startsWith for other values")
	}

	parsed, err := syntax.Parse(string(pattern), syntax.Perl)
	if err != nil {
		return err
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return err
	}
	size := len(program.Inst)
	if size > instructionsMax {
		return fmt.Errorf("pattern %.40q is too large: use smaller {n} repeat counts", string(pattern))
	}

	expression, err := regexp.Compile(string(pattern))
	o.cost = func(text, _ ref.Val) int { return 1 + (1+bytesOf(text))*size/matchesPerStep }
	o.apply = func(text, _ ref.Val) ref.Val {
		if text.Type() != types.StringType {
			return types.NewErr("matches requires a string, got %s", kindOf(text))
		}
		return types.Bool(expression.MatchString(textOf(text)))
	}
	return err
}

// kindOf names the type of a value for a person. Values of one kind can be compared.
func kindOf(value ref.Val) string {
	switch value.(type) {
	case types.Int, types.Uint, types.Double:
		return "a number"
	case types.String:
		return "a string"
	case types.Null:
		return "null"
	case types.Timestamp:
		return "a time"
	case types.Duration:
		return "a duration"
	case traits.Mapper:
		return "an object"
	}
	return "a " + value.Type().TypeName()
}

func mismatchError(left, right ref.Val) ref.Val {
	return types.NewErr("can't compare %s with %s", kindOf(left), kindOf(right))
}

func equal(left, right ref.Val) ref.Val {
	switch {
	case types.IsError(left):
		return left
	case types.IsError(right):
		return right
	case kindOf(left) != kindOf(right):
		return mismatchError(left, right)
	}

	mine, isContainer := left.(container)
	theirs, _ := right.(container)
	if isContainer {
		return equalContent(mine, theirs)
	}

	same := left.Equal(right)
	if same != types.True || left.Type() == right.Type() {
		return same
	}

	// CEL has rounded a whole number to compare it with a double, and may have taken two long ids for the same.
	number, _ := left.ConvertToType(types.DoubleType).(types.Double)
	if math.Abs(float64(number)) >= exactMax {
		return types.NewErr("a number is too large to be compared exactly")
	}
	return same
}

// container is a list or an object.
type container interface {
	traits.Sizer
	traits.Iterable
	traits.Indexer
}

// equalContent compares two lists, or two objects.
func equalContent(left, right container) ref.Val {
	if left.Size() != right.Size() {
		return types.False
	}

	fields, isObject := right.(traits.Mapper)
	all := left.Iterator()
	for index := types.Int(0); all.HasNext() == types.True; index++ {
		key := all.Next()
		if !isObject {
			key = index
		} else if found := fields.Contains(key); found != types.True {
			return found
		}

		if same := equal(left.Get(key), right.Get(key)); same != types.True {
			return same
		}
	}
	return types.True
}

func notEqual(left, right ref.Val) ref.Val {
	result := equal(left, right)
	if same, isBool := result.(types.Bool); isBool {
		return !same
	}
	return result
}

// isIn is false only if the value could be compared with each element of a list, or each name of an object.
func isIn(value, within ref.Val) ref.Val {
	if fields, isObject := within.(*object); isObject {
		return fields.Contains(value)
	}
	elements, isContainer := within.(container)
	if !isContainer {
		return types.NewErr("the in operator requires a list or an object, got %s", kindOf(within))
	}

	var result ref.Val = types.False
	for all := elements.Iterator(); result != types.True && all.HasNext() == types.True; {
		if same := equal(value, all.Next()); same != types.False {
			result = same
		}
	}
	return result
}

func compareOrder(name string, left, right ref.Val) ref.Val {
	comparer, hasOrder := left.(traits.Comparer)
	if !hasOrder || kindOf(left) != kindOf(right) {
		return mismatchError(left, right)
	}

	switch sign := comparer.Compare(right); sign {
	case types.IntNegOne:
		return types.Bool(name == operators.Less || name == operators.LessEquals)
	case types.IntZero:
		return types.Bool(name == operators.LessEquals || name == operators.GreaterEquals)
	case types.IntOne:
		return types.Bool(name == operators.Greater || name == operators.GreaterEquals)
	default:
		return sign // an error, as for NaN
	}
}

func calculate(name string, left, right ref.Val) ref.Val {
	hasDouble := left.Type() == types.DoubleType || right.Type() == types.DoubleType
	if hasDouble && kindOf(left) == kindOf(right) {
		first, _ := left.ConvertToType(types.DoubleType).(types.Double)
		second, _ := right.ConvertToType(types.DoubleType).(types.Double)
		if name == operators.Modulo {
			return types.Double(math.Mod(float64(first), float64(second)))
		}
		left = first
		right = second
	}

	if operand, can := left.(traits.Adder); can && name == operators.Add {
		return operand.Add(right)
	}
	if operand, can := left.(traits.Subtractor); can && name == operators.Subtract {
		return operand.Subtract(right)
	}
	if operand, can := left.(traits.Multiplier); can && name == operators.Multiply {
		return operand.Multiply(right)
	}
	if operand, can := left.(traits.Divider); can && name == operators.Divide {
		return operand.Divide(right)
	}
	if operand, can := left.(traits.Modder); can && name == operators.Modulo {
		return operand.Modulo(right)
	}
	return types.NewErr("can't do arithmetic on %s and %s", kindOf(left), kindOf(right))
}
