package wire

import (
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/test/kit/check"
)

// fillAllFields gives every field a value, so that a new field fails the tests until it is packed.
func fillAllFields(v reflect.Value, count *int) {
	*count++
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillAllFields(v.Elem(), count)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				fillAllFields(v.Field(i), count)
			}
		}
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Uint8: // an enumeration
		v.SetUint(1)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillAllFields(v.Index(0), count)
	default:
		v.Set(reflect.ValueOf(*count).Convert(v.Type()))
	}
}

// fullReceipt has every field that can be packed, and the one that is named.
func fullReceipt(with string) *outcome.Receipt {
	r := &outcome.Receipt{}
	fillAllFields(reflect.ValueOf(r).Elem(), new(int))

	for name, remove := range unpackableFields(r) {
		if name != with {
			remove()
		}
	}
	return r
}

func unpackableFields(r *outcome.Receipt) map[string]func() {
	return map[string]func(){
		"code":        func() { r.Code = 0 },
		"call":        func() { r.Call = "" },
		"clock time":  func() { r.ClockTime = 0 },
		"head":        func() { r.Head = r.Digest },
		"retries":     func() { r.Retries = 0 },
		"repeats":     func() { r.Repeats = 0 },
		"ruling":      func() { r.Ruling = nil },
		"audit_rules": func() { r.AuditRules = nil },
		"targets":     func() { r.Targets = nil },
		"market":      func() { r.Market = nil },
		"unlicensed":  func() { r.Unlicensed = nil },
		"beyond":      func() { r.Beyond = nil },
	}
}

func TestPackedReceipt_RoundTrips(t *testing.T) {
	for _, want := range []*outcome.Receipt{fullReceipt(""), {Finality: outcome.FinalityCommitted}} {
		var got ProofResult
		check.NoError(t, json.Unmarshal(AppendPacked(nil, want), &got))
		check.Equal(t, got.Receipt, want)
		if !CanPack(want) {
			t.Errorf("CanPack(%+v) = false, want true", want)
		}
	}

	for name := range unpackableFields(nil) {
		if CanPack(fullReceipt(name)) {
			t.Errorf("a receipt would lose its %s", name)
		}
	}
}

func TestPackedReceipt_RejectsDamage(t *testing.T) {
	damaged := [][]byte{
		AppendPacked(nil, &outcome.Receipt{}),
		AppendPacked(nil, &outcome.Receipt{Finality: "\xff"}),
	}

	notANumber := fullReceipt("")
	notANumber.NTU.Belief = math.NaN()
	damaged = append(damaged, AppendPacked(nil, notANumber))

	whole := AppendPacked(nil, fullReceipt(""))
	for n := range len(whole) - 1 {
		damaged = append(damaged, slices.Concat(whole[:n], []byte{'"'}))
	}

	for _, text := range damaged {
		var got ProofResult
		if got.UnmarshalJSON(text) == nil {
			t.Errorf("%s was decoded, want an error", text)
		}
		if got.Receipt != nil {
			t.Errorf("%s was read as %+v", text, got.Receipt)
		}
	}
}

func FuzzPacked(f *testing.F) {
	f.Add(AppendPacked(nil, fullReceipt(""))[1:])
	f.Fuzz(func(t *testing.T, text []byte) {
		first, err := unpackReceipt(text)
		if err != nil {
			return
		}

		again, err := unpackReceipt(AppendPacked(nil, first)[1:])
		check.NoError(t, err)
		check.Equal(t, again, first)
	})
}
