package wire

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func readMeta(t *testing.T, meta string) CallMeta {
	t.Helper()
	data, err := pci.Parse([]byte(`{"meta":`+meta+`}`), pci.Limits{})
	if err != nil {
		t.Fatal(err)
	}
	return ReadCallMeta(data)
}

// TestCallMeta_EachFieldIsReadAndDocumented gives each field a value of each type.
func TestCallMeta_EachFieldIsReadAndDocumented(t *testing.T) {
	reference, err := os.ReadFile("../../docs/spec/protocol.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(reference), "### The record of a call")
	table, _, _ = strings.Cut(table, "\n#")

	for field := range reflect.TypeFor[CallMeta]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if !strings.Contains(table, "`"+name+"`") {
			t.Errorf("the reference does not have meta.%s", name)
		}

		isRead := false
		for _, value := range []string{`"x"`, `7`, `true`, `[1]`, `{"id":"a"}`} {
			meta := fmt.Sprintf(`{%q:%s}`, name, value)
			got := readMeta(t, meta)
			var want CallMeta
			if json.Unmarshal([]byte(meta), &want) == nil && reflect.DeepEqual(got, want) {
				isRead = true
			} else if !reflect.DeepEqual(got, CallMeta{}) {
				t.Errorf("%s is read as %+v, want nothing", meta, got)
			}
		}
		if !isRead {
			t.Errorf("ReadCallMeta reads no value of meta.%s", name)
		}
	}
}

func TestCallMeta_InvalidFieldAffectsNoOther(t *testing.T) {
	got := readMeta(t, `{"cli":7,"rule":"r","inference":{"model":[],"tier":"edge","took_ms":5}}`)
	check.Equal(t, got.Rule, "r")
	check.Equal(t, got.Inference.Tier, "edge")
	check.Equal(t, got.Inference.TookMillis, 5)
}

// FuzzCallMeta checks that whatever an agent writes into meta can be read, and encoded again.
func FuzzCallMeta(f *testing.F) {
	f.Add([]byte(`{"meta":{"log":[],"output":1,"inference":{"took_ms":"long","cost":1e300}}}`))
	f.Add([]byte(`{"meta":[7]}`))
	f.Fuzz(func(t *testing.T, written []byte) {
		data, err := pci.Parse(written, pci.Limits{})
		if err != nil {
			return
		}
		if _, err := json.Marshal(ReadCallMeta(data)); err != nil {
			t.Errorf("encoding the meta of %s: %v, want no error", written, err)
		}
	})
}
