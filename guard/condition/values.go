package condition

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
	"cel.dev/cel-go/interpreter"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/pci"
)

// variables computes each variable when a condition first reads it.
type variables struct {
	facts *Facts
	known map[string]ref.Val
}

func (*variables) Parent() interpreter.Activation { return nil }

func (v *variables) ResolveName(name string) (any, bool) {
	value, found := v.known[name]
	if !found {
		value = v.facts.variable(name)
		v.known[name] = value
	}
	return value, value != nil
}

func (f *Facts) variable(name string) ref.Val {
	switch name {
	case "tool":
		return types.String(f.Tool)
	case "args":
		if isEncodedObject(f.Args) {
			return types.NewErr("the input is a JSON object inside a string, which a tool may decode")
		}
		return objectOf(argumentsOf(f.Args))
	case "context":
		return objectOf(f.Context.Fields())
	case "now":
		return types.Timestamp{Time: f.Now.UTC()}
	case "texts":
		return types.NewStringList(types.DefaultTypeAdapter, appendTexts(nil, f.Args))
	case "programs":
		return loadList(f.Programs, func(program string) ref.Val { return types.String(program) })
	case "earlier":
		return loadList(f.Earlier, EarlierCall.value)
	}
	return nil
}

func argumentsOf(input pci.Value) []pci.Field {
	if kind := input.Kind(); kind != pci.ObjectKind && kind != pci.NullKind {
		return []pci.Field{{Name: "input", Value: input}}
	}
	return input.Fields()
}

// appendTexts includes the names of fields, because they can carry data too.
func appendTexts(texts []string, value pci.Value) []string {
	if value.Kind() == pci.StringKind {
		return append(texts, value.String())
	}

	for _, element := range value.Elems() {
		texts = appendTexts(texts, element)
	}
	for _, field := range value.Fields() {
		texts = appendTexts(append(texts, field.Name), field.Value)
	}
	return texts
}

func loadList[T any](load func() ([]T, error), convert func(T) ref.Val) ref.Val {
	if load == nil {
		return listOf(nil, convert)
	}

	elements, err := load()
	if err != nil {
		return types.WrapErr(err)
	}
	return listOf(elements, convert)
}

func listOf[T any](elements []T, convert func(T) ref.Val) ref.Val {
	values := make([]ref.Val, len(elements))
	for i, element := range elements {
		values[i] = convert(element)
	}
	return types.NewRefValList(types.DefaultTypeAdapter, values)
}

func (c EarlierCall) value() ref.Val {
	args := valueOf(c.Args)
	if c.Args.Kind() != pci.ObjectKind {
		args = types.NewErr("the arguments of an earlier call were not stored: they were too long, " +
			"contained a secret or were modified, or they are erased or expired; start a new conversation")
	}

	return types.NewRefValMap(types.DefaultTypeAdapter, map[ref.Val]ref.Val{
		types.String("tool"): types.String(c.Tool),
		types.String("at"):   types.Timestamp{Time: c.At.UTC()},
		types.String("done"): types.Bool(c.Done),
		types.String("args"): args,
	})
}

func valueOf(value pci.Value) ref.Val {
	switch value.Kind() {
	case pci.BoolKind:
		return types.Bool(value.Bool())
	case pci.NumberKind:
		return numberOf(value)
	case pci.StringKind:
		return types.String(value.String())
	case pci.ArrayKind:
		return listOf(value.Elems(), valueOf)
	case pci.ObjectKind:
		return objectOf(value.Fields())
	default:
		return types.NullValue
	}
}

// exactMax is where a double begins to stand for several whole numbers.
const exactMax = 1 << 53

// numberOf returns a double if it can. Otherwise the agent could choose how a division rounds, with 5 or 5.0.
func numberOf(value pci.Value) ref.Val {
	if number, valid := value.Float64(); valid && math.Abs(number) < exactMax {
		return types.Double(number)
	}
	if whole, fits := value.Int64(); fits {
		return types.Int(whole)
	}
	return types.NewErr("a number is too large to be compared exactly")
}

// textOf returns "" for a value that is no string.
func textOf(value ref.Val) string {
	text, _ := value.(types.String)
	return string(text)
}

// object is an object of JSON. A tool in Go or C# reads "Amount" for "amount", so a name cannot be read or tested for
// if the object has it in another case.
type object struct {
	traits.Mapper
	spellings map[string][]string // by [foldCase]
}

func objectOf(fields []pci.Field) *object {
	values := make(map[ref.Val]ref.Val, len(fields))
	spellings := make(map[string][]string, len(fields))
	for _, field := range fields {
		values[types.String(field.Name)] = valueOf(field.Value)
		folded := foldCase(field.Name)
		spellings[folded] = append(spellings[folded], field.Name)
	}
	return &object{Mapper: types.NewRefValMap(types.DefaultTypeAdapter, values), spellings: spellings}
}

// foldCase is equal for names that differ only in case. It goes both ways, because "ſ" and the Kelvin sign need that.
func foldCase(name string) string { return strings.ToLower(strings.ToUpper(name)) }

// nameBytesMax bounds the work of a lookup, which costs one step.
const nameBytesMax = 256

func (o *object) Find(key ref.Val) (ref.Val, bool) {
	name := textOf(key)
	if key.Type() != types.StringType || len(name) > nameBytesMax {
		return types.NewErr("a field name must be a string of at most %d bytes", nameBytesMax), true
	}

	for _, other := range o.spellings[foldCase(name)] {
		if other != name {
			return types.NewErr("the names %.40q and %.40q differ only in case", name, other), true
		}
	}
	return o.Mapper.Find(key)
}

func (o *object) Get(key ref.Val) ref.Val {
	if value, found := o.Find(key); found {
		return value
	}
	return o.Mapper.Get(key)
}

func (o *object) Contains(key ref.Val) ref.Val {
	value, found := o.Find(key)
	if found && types.IsError(value) {
		return value
	}
	return types.Bool(found)
}

// fieldsNamed returns the arguments that have one of some names, in any case.
func fieldsNamed(args pci.Value, names ...string) []pci.Field {
	return slices.DeleteFunc(argumentsOf(args), func(field pci.Field) bool {
		folded := foldCase(field.Name)
		return !slices.ContainsFunc(names, func(name string) bool { return foldCase(name) == folded })
	})
}

// KeptBytesMax limits the kept arguments of a call, as JSON.
const KeptBytesMax = 2 << 10

// Keep returns [EarlierCall.Args]: an object of the arguments with some names, or null if that would be too long.
func Keep(args pci.Value, names []string) pci.Value {
	fields := map[string]any{}
	for _, field := range fieldsNamed(args, names...) {
		fields[field.Name] = field.Value
	}

	kept, err := pci.FromGo(fields)
	if err != nil || len(kept.Canonical()) > KeptBytesMax {
		return pci.Value{}
	}
	return kept
}

// Amount returns an argument in millionths, for a limit. It reads a string as double() does. It rounds up, so that many
// tiny amounts are not free. The error says why the argument is no number from 0 to [effect.AmountMax].
func Amount(args pci.Value, name string) (int64, error) {
	value := objectOf(fieldsNamed(args, name)).Get(types.String(name))
	if err, failed := value.(*types.Err); failed {
		return 0, err
	}

	if value.Type() == types.StringType {
		value = convertToDouble(value)
	}

	number, isNumber := value.(types.Double)
	if !isNumber || number < 0 || number > effect.AmountMax/effect.AmountUnit {
		return 0, fmt.Errorf("%s must be a number between 0 and %s, such as 19.99",
			name, effect.FormatAmount(effect.AmountMax))
	}

	millionths := math.Round(float64(number) * effect.AmountUnit)
	if millionths/effect.AmountUnit < float64(number) {
		millionths++
	}
	return int64(millionths), nil
}

// isEncodedObject reports whether a value is a string that begins like a JSON object with a member.
func isEncodedObject(value pci.Value) bool {
	if value.Kind() != pci.StringKind {
		return false
	}

	members, isObject := strings.CutPrefix(strings.TrimSpace(value.String()), "{")
	return isObject && strings.HasPrefix(strings.TrimSpace(members), `"`)
}
