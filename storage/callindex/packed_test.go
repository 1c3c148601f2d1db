package callindex

import (
	"encoding/json"
	"reflect"
	"strconv"
	"testing"
	"unicode/utf8"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// fillFields gives every field that it can set a value. The texts and integers differ from each other.
func fillFields(value reflect.Value, count *int64) {
	*count++
	switch value.Kind() {
	case reflect.String:
		value.SetString("text" + strconv.FormatInt(*count, 10))
	case reflect.Bool:
		value.SetBool(true)
	case reflect.Int, reflect.Int64:
		value.SetInt(*count)
	case reflect.Pointer:
		value.Set(reflect.New(value.Type().Elem()))
		fillFields(value.Elem(), count)
	case reflect.Slice:
		value.Set(reflect.MakeSlice(value.Type(), 1, 1))
		fillFields(value.Index(0), count)
	case reflect.Struct:
		for _, field := range value.Fields() {
			if field.CanSet() {
				fillFields(field, count)
			}
		}
	default:
	}
}

func newFullRow() *Row {
	row := new(Row)
	fillFields(reflect.ValueOf(row).Elem(), new(int64))
	return row
}

func repack(t *testing.T, row *Row) *Row {
	t.Helper()
	p := newPacker()
	unpacked := new(Row)
	check.NoError(t, p.scannerFor(unpacked).Scan(check.Must(p.pack(row, &packBuffers{}))))
	return unpacked
}

// TestPack_KeepsEveryField also fails if [effect.Effect] gets a field that is not stored.
func TestPack_KeepsEveryField(t *testing.T) {
	for name, row := range map[string]*Row{
		"all fields":         newFullRow(),
		"only binary fields": RowOf(wire.Call{ID: "7", Entry: new(int64(0)), Effects: []effect.Effect{{Lost: true}}}),
	} {
		got := string(check.Must(json.Marshal(repack(t, row))))
		if want := string(check.Must(json.Marshal(row))); got != want {
			t.Errorf("with %s, the row is\n%s, want\n%s", name, got, want)
		}
	}
}

func TestPack_ReplacesInvalidUTF8(t *testing.T) {
	if command := repack(t, RowOf(wire.Call{Command: "caf\xc3"})).Command; !utf8.ValidString(command) {
		t.Errorf("the command is %q, want valid UTF-8", command)
	}
}

// FuzzUnpack: a damaged row must cause a rebuild, and no panic.
func FuzzUnpack(f *testing.F) {
	p := newPacker()
	column := check.Must(p.pack(newFullRow(), &packBuffers{}))
	for end := 0; end < len(column); end += 37 {
		f.Add(column[:end])
	}
	f.Add(append(column, 0))

	f.Fuzz(func(t *testing.T, column []byte) {
		if err := p.scannerFor(new(Row)).Scan(column); err != nil && !needsRebuild(err) {
			t.Errorf("decoding %x: %v, want an error that causes a rebuild", column, err)
		}
	})
}
