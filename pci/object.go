package pci

// Object reads the fields of a JSON object. Each method records an error if its field is missing or has the wrong type.
// [Object.Done] also checks for unread fields, and returns the first error.
type Object struct {
	fields     []trackedField // for a few fields, a slice is faster than a map
	nameFilter uint64         // Bloom filter of the names, so that most misses need no search; see [nameBit]
	reader     *ObjectReader

	// The object's position in the document, for error messages.
	parent    *Object
	name      string
	isElement bool
}

// typicalFieldCount is an initial capacity that fits the fields of most objects.
const typicalFieldCount = 16

// ObjectReader reads a sequence of objects, reusing memory between them. The zero value is ready to use.
type ObjectReader struct {
	firstErr *Reject
	isOpen   bool           // see [ReadOpenObject]
	objects  []Object       // the outermost object and the nested ones opened so far
	fields   []trackedField // backing array for the fields of all these objects
}

// trackedField is a field that remembers whether it was read, so that [Object.Done] can reject unknown fields.
type trackedField struct {
	Field
	wasRead bool
}

// ReadObject returns an Object that reads v. It records an error if v is not an object.
func ReadObject(v Value) *Object {
	r := &ObjectReader{fields: make([]trackedField, 0, typicalFieldCount)}
	return r.Read(v)
}

// ReadOpenObject is like [ReadObject] but ignores unknown fields, and unknown names in [Fields.Token], at any depth.
// It is only for verifiers of what a quorum has signed. Whoever stores or replays a value must understand all of it.
func ReadOpenObject(v Value) *Object {
	o := ReadObject(v)
	o.reader.isOpen = true
	return o
}

// Read is like [ReadObject] but reuses r's memory, which invalidates the Objects from earlier calls. Values already
// read from them remain valid.
func (r *ObjectReader) Read(v Value) *Object {
	clear(r.objects)
	clear(r.fields)
	*r = ObjectReader{objects: r.objects[:0], fields: r.fields[:0]}

	o := r.openObject(v, Object{})
	if v.Kind() != ObjectKind {
		o.Failf("expected an object, not %v", v.Kind())
	}
	return o
}

// openObject fills o with the fields of v, in one pass over the JSON, and adds their names to its Bloom filter. It
// stores both in r's reusable slices, and returns a pointer to r's copy of o. If one of r's slices is reallocated,
// earlier Objects remain valid, because they keep using the old array.
func (r *ObjectReader) openObject(v Value, o Object) *Object {
	first := len(r.fields)
	c := v.fieldCursor()
	for c.next() {
		r.fields = append(r.fields, trackedField{Field: Field{Name: c.name, Value: c.value()}})
		o.nameFilter |= nameBit(c.name)
	}
	o.fields = r.fields[first:]
	o.reader = r

	r.objects = append(r.objects, o)
	return &r.objects[len(r.objects)-1]
}

// nameBit hashes a field name to one of the 64 bits of an Object's nameFilter, the Bloom filter that speeds up lookups
// of missing fields.
func nameBit(name string) uint64 {
	if name == "" {
		return 1
	}
	return 1 << ((uint(name[0]) + 11*uint(len(name))) % 64)
}

// pathPrefix returns the path that precedes a field name in an error message, such as "effects[].".
func (o *Object) pathPrefix() string {
	switch {
	case o.parent == nil:
		return ""
	case o.isElement:
		return o.parent.pathPrefix() + o.name + "[]."
	default:
		return o.parent.pathPrefix() + o.name + "."
	}
}

// findField returns the named field, or nil if there is none. It does not mark the field as read.
func (o *Object) findField(name string) *trackedField {
	// nameFilter is a one-word Bloom filter of the names, so most misses need no search.
	if o.nameFilter&nameBit(name) == 0 {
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
	if o.reader.firstErr == nil {
		o.reader.firstErr = Rejectf(RejectSchema, format, args...)
	}
}

// Has reports whether the object has the named field.
func (o *Object) Has(name string) bool { return o.findField(name) != nil }

// requireField reads a required field. If the field is missing or of another kind, it records an error and returns
// false.
func (o *Object) requireField(name string, kind Kind) (Value, bool) {
	v, ok := o.Any(name)
	if !ok {
		o.Failf("field %s%s is required", o.pathPrefix(), name)
		return Value{}, false
	}
	if v.Kind() != kind {
		o.Failf("field %s%s must be %v, not %v", o.pathPrefix(), name, kind, v.Kind())
		return Value{}, false
	}
	return v, true
}

// Text reads a string of at most bytesMax bytes.
func (o *Object) Text(name string, bytesMax int) string {
	v, ok := o.requireField(name, StringKind)
	if !ok {
		return ""
	}
	s := v.String()
	if len(s) > bytesMax {
		o.Failf("field %s%s is too long: %d bytes exceeds the limit of %d", o.pathPrefix(), name, len(s), bytesMax)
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
	v, ok := o.requireField(name, NumberKind)
	if !ok {
		return 0
	}
	n, ok := v.Int64()
	if !ok {
		o.Failf("field %s%s must be a 64-bit integer without a decimal point or exponent", o.pathPrefix(), name)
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
	v, ok := o.requireField(name, NumberKind)
	if !ok {
		return 0
	}
	f, ok := v.Float64()
	if !ok {
		o.Failf("field %s%s must be a finite number", o.pathPrefix(), name)
	}
	return f
}

// Bool reads a boolean.
func (o *Object) Bool(name string) bool {
	v, _ := o.requireField(name, BoolKind)
	return v.Kind() == BoolKind && v.Bool()
}

// Any reads a field of any type. ok is false if the field is missing, which is not an error.
func (o *Object) Any(name string) (v Value, ok bool) {
	field := o.findField(name)
	if field == nil {
		return Value{}, false
	}
	field.wasRead = true
	return field.Value, true
}

// Array reads an array of at most countMax elements.
func (o *Object) Array(name string, countMax int) []Value {
	v, ok := o.requireField(name, ArrayKind)
	if !ok {
		return nil
	}
	elems := v.Elems()
	if len(elems) > countMax {
		o.Failf("field %s%s has too many elements: %d exceeds the limit of %d",
			o.pathPrefix(), name, len(elems), countMax)
		return nil
	}
	return elems
}

// Texts reads an array of at most countMax strings of at most bytesMax bytes each.
func (o *Object) Texts(name string, countMax, bytesMax int) []string {
	elems := o.Array(name, countMax)
	texts := make([]string, 0, len(elems))
	for i, e := range elems {
		if e.Kind() != StringKind || len(e.String()) > bytesMax {
			o.Failf("field %s%s: element %d must be a string of at most %d bytes", o.pathPrefix(), name, i, bytesMax)
			return nil
		}
		texts = append(texts, e.String())
	}
	return texts
}

// Object reads a nested object. Its errors are also returned by the outer object's Done method.
func (o *Object) Object(name string) *Object {
	v, _ := o.requireField(name, ObjectKind)
	return o.reader.openObject(v, Object{parent: o, name: name})
}

// Element returns an Object that reads v, an element of the named array.
func (o *Object) Element(name string, v Value) *Object {
	if v.Kind() != ObjectKind {
		o.Failf("field %s%s: every element must be an object", o.pathPrefix(), name)
	}
	return o.reader.openObject(v, Object{parent: o, name: name, isElement: true})
}

// Done records an error for any unread field. It returns the first error as a [*Reject] with code [RejectSchema], or
// nil if there is none.
func (o *Object) Done() error {
	for i := range o.fields {
		if field := &o.fields[i]; !field.wasRead && !o.reader.isOpen {
			o.Failf("unknown field %s%s", o.pathPrefix(), displayText(field.Name))
			break
		}
	}
	if o.reader.firstErr == nil {
		return nil
	}
	return o.reader.firstErr
}
