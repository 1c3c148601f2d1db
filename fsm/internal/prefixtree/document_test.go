package prefixtree

import (
	"encoding/hex"
	"os"
	"regexp"
	"strings"
	"testing"
)

const documentPath = "../../../docs/spec/state-commitment.md"

// exampleLine is a line "name = hexadecimal" of the example in the document.
type exampleLine struct {
	name string
	text string
}

func hexLine(name string, b []byte) exampleLine { return exampleLine{name, hex.EncodeToString(b)} }

// exampleLines computes all lines of the example, in order.
func exampleLines(t *testing.T) []exampleLine {
	t.Helper()
	var lines []exampleLine
	add := func(name string, b []byte) { lines = append(lines, hexLine(name, b)) }
	key := func(s string) [32]byte { return KeyHash([]byte(s)) }
	value := func(s string) [32]byte { return ValueHash([]byte(s)) }
	leafOf := func(k, v string) [32]byte {
		kh, vh := key(k), value(v)
		return leafHash(&kh, &vh)
	}
	kv := newMapKV()
	set := func(k, v string) [32]byte {
		vh := value(v)
		return mustUpdate(t, kv, []Change{{key(k), &vh}})
	}
	record := func(name string, recordKey []byte) {
		b, ok := kv.records[string(recordKey)]
		if !ok {
			t.Fatalf("no record %s", name)
		}
		add(name, append(append([]byte{}, recordKey...), b...))
	}
	for _, kv := range [][2]string{{"a", "1"}, {"b", "2"}, {"c", "3"}} {
		k, v := key(kv[0]), value(kv[1])
		add("key("+kv[0]+")", k[:])
		add("value("+kv[1]+")", v[:])
	}

	empty := EmptyRoot()
	add("empty", empty[:])
	first := set("a", "1")
	add("root of {a}", first[:])
	set("b", "2")
	root := set("c", "3")
	a := leafOf("a", "1")
	b := leafOf("b", "2")
	c := leafOf("c", "3")
	add("leaf(a, 1)", a[:])
	add("leaf(b, 2)", b[:])
	add("leaf(c, 3)", c[:])
	bKey := key("b")
	deeper := prefixOf(bKey, 3)
	deeperHash := innerHash(&deeper, &c, &b)
	add("input of inner(001)", concat([]byte(hashDomain), []byte{2, 0, 3}, deeper.bits[:], c[:], b[:]))
	add("inner(001)", deeperHash[:])
	add("input of root", concat([]byte(hashDomain), []byte{2, 0, 0}, make([]byte, 32), deeperHash[:], a[:]))
	add("root of {a, b, c}", root[:])

	record("record of the top", topKey())
	record("record of inner()", nodeKey(&label{}))
	record("record of inner(001)", nodeKey(&deeper))

	two := value("two")
	add("value(two)", two[:])
	root = set("b", "two")
	add("root of {a, b → two, c}", root[:])
	root = mustUpdate(t, kv, []Change{{Key: key("c")}})
	add("root of {a, b → two}", root[:])
	record("record of the top, after", topKey())
	record("record of inner(), after", nodeKey(&label{}))
	if len(kv.records) != 2 {
		t.Fatalf("%d records", len(kv.records))
	}
	return lines
}

func concat(parts ...[]byte) []byte {
	var out []byte
	for _, p := range parts {
		out = append(out, p...)
	}
	return out
}

var exampleBlock = regexp.MustCompile("(?s)```example\n(.*?)```")

func TestDocumentExample(t *testing.T) {
	text, err := os.ReadFile(documentPath)
	if err != nil {
		t.Fatal(err)
	}

	var have []exampleLine
	for _, block := range exampleBlock.FindAllStringSubmatch(string(text), -1) {
		for l := range strings.Lines(block[1]) {
			l = strings.TrimSpace(l)
			at := strings.LastIndex(l, " = ") // a name may contain " = ", too
			if at < 0 {
				t.Fatalf("line %q of the example is no name = value", l)
			}
			have = append(have, exampleLine{l[:at], l[at+3:]})
		}
	}

	want := exampleLines(t)
	for i := range max(len(have), len(want)) {
		var h, w exampleLine
		if i < len(have) {
			h = have[i]
		}
		if i < len(want) {
			w = want[i]
		}
		if h != w {
			t.Errorf("line %d of the example is\n%s = %s\nit should be\n%s = %s", i+1, h.name, h.text, w.name, w.text)
		}
	}

	if len(want) < 20 {
		t.Fatalf("the example has only %d lines", len(want))
	}
}
