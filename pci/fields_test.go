package pci

import (
	"reflect"
	"strings"
	"testing"
)

type shape struct {
	Sides  int64
	Area   float64
	Filled bool
	Name   string
	ID     [2]byte
	Tags   []string
	Sizes  []int64
	Within *shape // null if nil
	Corner *shape // missing if nil
	Holes  []shape
	Weight *int64
	Raw    []byte
}

func (s *shape) fields(m *Fields) {
	m.Float("area", &s.Area)
	Optional(m, "corner", &s.Corner, (*shape).nameField)
	m.Bool("filled", &s.Filled)
	List(m, "holes", &s.Holes, 2, (*shape).nameField)
	m.Hex("id", s.ID[:])
	s.nameField(m)
	m.Raw("raw", &s.Raw)
	m.Int("sides", &s.Sides)
	m.Ints("sizes", &s.Sizes, 2)
	m.Texts("tags", &s.Tags, 2, 4)
	m.NullableInt("weight", &s.Weight)
	Nullable(m, "within", &s.Within, (*shape).nameField)
}

func (s *shape) nameField(m *Fields) { m.Text("name", &s.Name, 8) }

func TestFields_RoundTrip(t *testing.T) {
	weight := int64(3)
	full := shape{
		Sides:  4,
		Area:   0.5,
		Filled: true,
		Name:   "é\"",
		ID:     [2]byte{1, 0xab},
		Tags:   []string{"a", "b"},
		Sizes:  []int64{1, -2},
		Within: &shape{Name: "w"},
		Corner: &shape{Name: "c"},
		Holes:  []shape{{Name: "1"}, {Name: "2"}},
		Weight: &weight,
		Raw:    []byte(`[1,{}]`),
	}

	for want, s := range map[string]shape{
		`{"area":0.5,"corner":{"name":"c"},"filled":true,"holes":[{"name":"1"},{"name":"2"}],"id":"01ab","name":"\u00e9\"","raw":[1,{}],"sides":4,"sizes":[1,-2],"tags":["a","b"],"weight":3,"within":{"name":"w"}}`: full,
		`{"area":0.0,"filled":false,"holes":[],"id":"0000","name":"","raw":null,"sides":0,"sizes":[],"tags":[],"weight":null,"within":null}`: {
			Raw: []byte("null"),
		},
	} {
		text := string(AppendObject(nil, s.fields))
		if text != want {
			t.Errorf("%+v is written as\n%s, not\n%s", s, text, want)
		}
		if got, err := readShape(t, text); err != nil || !reflect.DeepEqual(got, s) {
			t.Errorf("%s is read as %+v, %v", text, got, err)
		}

		for _, change := range [][2]string{
			{`"sides"`, `"side"`},
			{`"id":"`, `"id":"00`},
			{`"sizes":[`, `"sizes":[0,0,0,`},
			{`"tags":[`, `"tags":["12345",`},
			{`"holes":[`, `"holes":[{"name":"","x":0},`},
		} {
			if got, err := readShape(t, strings.Replace(strings.Replace(text, change[0], change[1], 1), ",]", "]", 1)); err == nil {
				t.Errorf("with %s, it is read as %+v", change[1], got)
			}
		}
	}
}

func readShape(t *testing.T, text string) (s shape, err error) {
	t.Helper()
	v, err := Parse([]byte(text), Limits{})
	if err != nil {
		t.Fatal(err)
	}
	o := ReadObject(v)
	o.Read(s.fields)
	return s, o.Done()
}

func TestFields_FloatOrNull(t *testing.T) {
	const absent = -1
	for text, number := range map[string]float64{`{"n":null}`: absent, `{"n":0.0}`: 0, `{"n":0.5}`: 0.5} {
		written := AppendObject(nil, func(m *Fields) { m.FloatOrNull("n", &number, absent) })
		value, err := Parse(written, Limits{})
		if err != nil || string(written) != text {
			t.Fatalf("%v is written as %s (%v), want %s", number, written, err, text)
		}

		read := 7.0
		object := ReadObject(value)
		object.Read(func(m *Fields) { m.FloatOrNull("n", &read, absent) })
		if err := object.Done(); err != nil || read != number {
			t.Errorf("%s is read as %v (%v), want %v", text, read, err, number)
		}
	}
}
