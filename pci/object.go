package pci

// Object reads the fields of a JSON object. Each method records an error if its field is missing or has the wrong type.
// [Object.Done] also checks for unread fields, and returns the first error.
type Object struct {
	fields []readField // a slice is faster than a map for a few fields
	names  uint64      // has the [nameBit] of each field, so that most missing ones need no search
	root   *ObjectReader

	// These give the path in a message.
	outer     *Object
	name      string
	isElement bool
}

// usualFields is enough for most objects.
const usualFields = 16

// ObjectReader reads a sequence of objects, reusing memory between them. The zero value is ready to use.
type ObjectReader struct {
	errs    *Reject
	objects []Object    // the outermost one and those inside it
	fields  []readField // of all these objects
}

// readField is a field with a mark that it was read.
type readField struct {
	Field
	asked bool
}

// ReadObject returns an Object that reads v. It records an error if v is not an object.
func ReadObject(v Value) *Object {
	r := &ObjectReader{fields: make([]readField, 0, usualFields)}
	return r.Read(v)
}

// Read is like [ReadObject] but invalidates the Objects from earlier calls. Values already read from them remain valid.
func (r *ObjectReader) Read(v Value) *Object {
	clear(r.objects)
	clear(r.fields)
	*r = ObjectReader{objects: r.objects[:0], fields: r.fields[:0]}

	o := r.open(v, Object{})
	if v.Kind() != ObjectKind {
		o.Failf("expected an object, not %v", v.Kind())
	}
	return o
}

// open completes o with the fields of v, in one pass over the text. If a slice of r grows, earlier objects go on
// using its old array.
func (r *ObjectReader) open(v Value, o Object) *Object {
	first := len(r.fields)
	c := v.cursor()
	for c.next() {
		r.fields = append(r.fields, readField{Field: Field{Name: c.name, Value: c.value()}})
		o.names |= nameBit(c.name)
	}
	o.fields = r.fields[first:]
	o.root = r

	r.objects = append(r.objects, o)
	return &r.objects[len(r.objects)-1]
}

// nameBit hashes a name to one of 64 bits.
func nameBit(name string) uint64 {
	if name == "" {
		return 1
	}
	return 1 << ((uint(name[0]) + 11*uint(len(name))) % 64)
}

// path returns what precedes the name of a field in a message, such as "effects[].".
func (o *Object) path() string {
	switch {
	case o.outer == nil:
		return ""
	case o.isElement:
		return o.outer.path() + o.name + "[]."
	default:
		return o.outer.path() + o.name + "."
	}
}

// find returns the field with a name, or nil.
func (o *Object) find(name string) *readField {
	if o.names&nameBit(name) == 0 {
		return nil
	}
	for i := range o.fields {
		if o.fields[i].Name == name {
			return &o.fields[i]
		}
	}
	return nil
}

// Failf records an error, such as a value out of range. Only the first error is retained.
func (o *Object) Failf(format string, args ...any) {
	if o.root.errs == nil {
		o.root.errs = Rejectf(RejectSchema, format, args...)
	}
}

// Has reports whether the object has the named field.
func (o *Object) Has(name string) bool { return o.find(name) != nil }

func (o *Object) take(name string, kind Kind) (Value, bool) {
	v, ok := o.Any(name)
	if !ok {
		o.Failf("field %s%s is required", o.path(), name)
		return Value{}, false
	}
	if v.Kind() != kind {
		o.Failf("field %s%s must be %v, not %v", o.path(), name, kind, v.Kind())
		return Value{}, false
	}
	return v, true
}

// Text reads a string of at most bytesMax bytes.
func (o *Object) Text(name string, bytesMax int) string {
	v, ok := o.take(name, StringKind)
	if !ok {
		return ""
	}
	s := v.String()
	if len(s) > bytesMax {
		o.Failf("field %s%s is too long: %d bytes exceeds the limit of %d", o.path(), name, len(s), bytesMax)
		return ""
	}
	return s
}

// OptionalText is like [Object.Text] but returns "" if the field is missing.
func (o *Object) OptionalText(name string, bytesMax int) string {
	if !o.Has(name) {
		return ""
	}
	return o.Text(name, bytesMax)
}

// Int reads a 64-bit integer, written without a decimal point or an exponent.
func (o *Object) Int(name string) int64 {
	v, ok := o.take(name, NumberKind)
	if !ok {
		return 0
	}
	n, ok := v.Int64()
	if !ok {
		o.Failf("field %s%s must be a 64-bit integer without a decimal point or exponent", o.path(), name)
	}
	return n
}

// OptionalInt is like [Object.Int] but returns the value otherwise if the field is missing.
func (o *Object) OptionalInt(name string, otherwise int64) int64 {
	if !o.Has(name) {
		return otherwise
	}
	return o.Int(name)
}

// Float reads a finite number.
func (o *Object) Float(name string) float64 {
	v, ok := o.take(name, NumberKind)
	if !ok {
		return 0
	}
	f, ok := v.Float64()
	if !ok {
		o.Failf("field %s%s must be a finite number", o.path(), name)
	}
	return f
}

// Bool reads a boolean.
func (o *Object) Bool(name string) bool {
	v, _ := o.take(name, BoolKind)
	return v.Kind() == BoolKind && v.Bool()
}

// Any reads a field of any type. ok is false if the field is missing, which is not an error.
func (o *Object) Any(name string) (v Value, ok bool) {
	m := o.find(name)
	if m == nil {
		return Value{}, false
	}
	m.asked = true
	return m.Value, true
}

// Array reads an array of at most countMax elements.
func (o *Object) Array(name string, countMax int) []Value {
	v, ok := o.take(name, ArrayKind)
	if !ok {
		return nil
	}
	e := v.Elems()
	if len(e) > countMax {
		o.Failf("field %s%s has too many elements: %d exceeds the limit of %d", o.path(), name, len(e), countMax)
		return nil
	}
	return e
}

// Texts reads an array of at most countMax strings of at most bytesMax bytes each.
func (o *Object) Texts(name string, countMax, bytesMax int) []string {
	elems := o.Array(name, countMax)
	texts := make([]string, 0, len(elems))
	for i, e := range elems {
		if e.Kind() != StringKind || len(e.String()) > bytesMax {
			o.Failf("field %s%s: element %d must be a string of at most %d bytes", o.path(), name, i, bytesMax)
			return nil
		}
		texts = append(texts, e.String())
	}
	return texts
}

// Object reads a nested object. Its errors are also returned by the outer object's Done method.
func (o *Object) Object(name string) *Object {
	v, _ := o.take(name, ObjectKind)
	return o.root.open(v, Object{outer: o, name: name})
}

// Element returns an Object that reads v, an element of the named array.
func (o *Object) Element(name string, v Value) *Object {
	if v.Kind() != ObjectKind {
		o.Failf("field %s%s: every element must be an object", o.path(), name)
	}
	return o.root.open(v, Object{outer: o, name: name, isElement: true})
}

// Done records an error for any unread field. It returns the first error as a [*Reject] with code [RejectSchema], or
// nil if there is none.
func (o *Object) Done() error {
	for i := range o.fields {
		if m := &o.fields[i]; !m.asked {
			o.Failf("unknown field %s%s", o.path(), shortened(m.Name))
			break
		}
	}
	if o.root.errs == nil {
		return nil
	}
	return o.root.errs
}
