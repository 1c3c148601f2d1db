package pci

import (
	"encoding/hex"
	"fmt"
	"strconv"
)

// Fields reads or writes the fields of an object in canonical form. A type lists its fields once, sorted by name, and
// uses that list for both reading and writing:
//
//	func (p *Point) Fields(m *pci.Fields) {
//		m.Int("x", &p.X)
//		m.Int("y", &p.Y)
//	}
//
// Reading is as strict as with [Object].
type Fields struct {
	buf        []byte  // the output when writing
	needsComma bool    // the object being written already has a field
	source     *Object // the object to read; nil when writing
	err        error   // the first error when writing
}

// AppendObject appends an object in canonical form.
func AppendObject(b []byte, list func(*Fields)) []byte {
	m := Fields{buf: b}
	m.writeObject(list)
	return m.buf
}

// AppendCheckedObject is like [AppendObject] but also returns an error for the first field that would be rejected on
// reading, because it exceeds its limit or because list calls [Fields.Failf]. The output is complete even if there is
// an error.
func AppendCheckedObject(b []byte, list func(*Fields)) ([]byte, error) {
	m := Fields{buf: b}
	m.writeObject(list)
	return m.buf, m.err
}

// Read reads the fields that list declares by calling methods of [Fields], and rejects all others.
func (o *Object) Read(list func(*Fields)) {
	list(&Fields{source: o})
	_ = o.Done() // the error stays recorded, and the caller's Done returns it
}

// writeObject writes the fields that list declares, enclosed in braces.
func (m *Fields) writeObject(list func(*Fields)) {
	m.buf = append(m.buf, '{')
	m.needsComma = false
	list(m)
	m.buf = append(m.buf, '}')
	m.needsComma = true // for the next field of the enclosing object
}

func (m *Fields) isWriting() bool { return m.source == nil }

// writeName writes what precedes a field's value: a comma if needed, the quoted name and a colon. The name must not
// need escaping.
func (m *Fields) writeName(name string) {
	text := m.buf
	if m.needsComma {
		text = append(text, ',')
	}
	text = append(text, '"')
	text = append(text, name...)
	text = append(text, '"', ':')

	m.buf = text
	m.needsComma = true
}

// Failf calls [Object.Failf] when reading. When writing, it sets the error returned by [AppendCheckedObject].
func (m *Fields) Failf(format string, args ...any) {
	if m.source != nil {
		m.source.Failf(format, args...)
	} else if m.err == nil {
		m.err = Rejectf(RejectSchema, format, args...)
	}
}

// checkLength records an error if a string or array being written exceeds the limit that a reader would enforce.
func (m *Fields) checkLength(name string, length, lengthMax int) {
	if length > lengthMax {
		m.Failf("field %s has length %d, which exceeds the limit of %d", name, length, lengthMax)
	}
}

// Has reports whether an object has a field when reading. When writing, it returns false.
func (m *Fields) Has(name string) bool { return m.source != nil && m.source.Has(name) }

// IsOpen reports whether m reads from [ReadOpenObject].
func (m *Fields) IsOpen() bool { return m.source != nil && m.source.reader.isOpen }

// Int reads or writes an integer.
func (m *Fields) Int(name string, n *int64) {
	if m.isWriting() {
		m.writeName(name)
		m.buf = strconv.AppendInt(m.buf, *n, 10)
	} else {
		*n = m.source.Int(name)
	}
}

// Float reads or writes a finite number.
func (m *Fields) Float(name string, f *float64) {
	if m.isWriting() {
		m.writeName(name)
		m.buf = AppendFloat(m.buf, *f)
	} else {
		*f = m.source.Float(name)
	}
}

// Bool reads or writes a boolean.
func (m *Fields) Bool(name string, v *bool) {
	if m.isWriting() {
		m.writeName(name)
		m.buf = strconv.AppendBool(m.buf, *v)
	} else {
		*v = m.source.Bool(name)
	}
}

// Text reads or writes a string. When reading, the string must not exceed bytesMax bytes.
func (m *Fields) Text(name string, s *string, bytesMax int) {
	if m.isWriting() {
		m.writeName(name)
		m.checkLength(name, len(*s), bytesMax)
		m.buf = AppendString(m.buf, *s)
	} else {
		*s = m.source.Text(name, bytesMax)
	}
}

// Token reads or writes a field whose value is one of the names of the enumeration v.
func (m *Fields) Token(name string, v Enum) {
	if m.isWriting() {
		m.writeName(name)
		m.buf = AppendString(m.buf, v.String())
		return
	}

	// The name must round-trip. Accepting an alias would give one value two encodings.
	text := m.source.Text(name, tokenBytesMax)
	err := v.UnmarshalText([]byte(text))
	if (err != nil || v.String() != text) && !m.IsOpen() {
		m.Failf("field %s%s: unknown value %.40q", m.source.pathPrefix(), name, text)
	}
}

// Enum is a pointer to a value that has one of a fixed set of names.
type Enum interface {
	fmt.Stringer
	UnmarshalText(text []byte) error
}

const tokenBytesMax = 32

// Hex reads or writes a string with two lowercase hexadecimal digits for each byte of b.
func (m *Fields) Hex(name string, b []byte) {
	if m.isWriting() {
		m.writeName(name)
		m.buf = append(hex.AppendEncode(append(m.buf, '"'), b), '"')
	} else if !DecodeHex(b, m.source.Text(name, hex.EncodedLen(len(b)))) {
		m.Failf("field %s%s must be %d lowercase hexadecimal digits",
			m.source.pathPrefix(), name, hex.EncodedLen(len(b)))
	}
}

// Raw reads or writes any value in canonical form.
func (m *Fields) Raw(name string, canonical *[]byte) {
	if m.isWriting() {
		m.writeName(name)
		m.buf = append(m.buf, *canonical...)
	} else if v, ok := m.source.Any(name); ok {
		*canonical = v.AppendCanonical(nil)
	} else {
		m.Failf("field %s%s is required", m.source.pathPrefix(), name)
	}
}

// Texts reads or writes an array of at most countMax strings. An empty array is read as nil.
func (m *Fields) Texts(name string, texts *[]string, countMax, bytesMax int) {
	if m.isWriting() {
		m.writeName(name)
		m.checkLength(name, len(*texts), countMax)
		m.writeArray(len(*texts), func(i int) {
			m.checkLength(name, len((*texts)[i]), bytesMax)
			m.buf = AppendString(m.buf, (*texts)[i])
		})
	} else if read := m.source.Texts(name, countMax, bytesMax); len(read) > 0 {
		*texts = read
	}
}

// Ints reads or writes an array of at most countMax integers. An empty array is read as nil.
func (m *Fields) Ints(name string, numbers *[]int64, countMax int) {
	if m.isWriting() {
		m.writeName(name)
		m.checkLength(name, len(*numbers), countMax)
		m.writeArray(len(*numbers), func(i int) { m.buf = strconv.AppendInt(m.buf, (*numbers)[i], 10) })
		return
	}
	for _, v := range m.source.Array(name, countMax) {
		n, ok := v.Int64()
		if !ok {
			m.Failf("field %s%s must contain integers", m.source.pathPrefix(), name)
		}
		*numbers = append(*numbers, n)
	}
}

// writeArray writes an array of n elements. It calls writeElement for each index.
func (m *Fields) writeArray(n int, writeElement func(i int)) {
	m.buf = append(m.buf, '[')
	for i := range n {
		if i > 0 {
			m.buf = append(m.buf, ',')
		}
		writeElement(i)
	}
	m.buf = append(m.buf, ']')
}

// Object reads or writes a nested object, whose fields list declares.
func (m *Fields) Object(name string, list func(*Fields)) {
	if m.isWriting() {
		m.writeName(name)
		m.writeObject(list)
	} else {
		m.source.Object(name).readAndRelease(list)
	}
}

// readAndRelease is [Object.Read] for the object that was opened last, if nobody needs it afterward. The next nested
// object then reuses its memory.
func (o *Object) readAndRelease(list func(*Fields)) {
	r := o.reader
	objects, fields := len(r.objects)-1, len(r.fields)-len(o.fields)

	o.Read(list)
	r.objects, r.fields = r.objects[:objects], r.fields[:fields]
}

// handleNull reports whether the field is null, in which case the caller has nothing more to read or write. When
// writing, it writes null if isAbsent is set. When reading, it ignores isAbsent, and treats a missing field as null.
func (m *Fields) handleNull(name string, isAbsent bool) bool {
	if m.source != nil {
		v, isPresent := m.source.Any(name)
		if !isPresent && m.IsOpen() { // other readers find that out by encoding the value again
			m.Failf("field %s%s is missing", m.source.pathPrefix(), name)
		}
		return v.Kind() == NullKind
	}
	if isAbsent {
		m.writeName(name)
		m.buf = append(m.buf, "null"...)
	}
	return isAbsent
}

// Nullable reads or writes a nested object, whose fields list declares, or null if *v is nil.
func Nullable[T any](m *Fields, name string, v **T, list func(*T, *Fields)) {
	if m.handleNull(name, *v == nil) {
		return
	}
	if *v == nil {
		*v = new(T)
	}
	m.Object(name, func(m *Fields) { list(*v, m) })
}

// FloatOrNull is like [Fields.Float] but writes null if *f equals the sentinel value absent, and reads null as that
// value.
func (m *Fields) FloatOrNull(name string, f *float64, absent float64) {
	if !m.handleNull(name, *f == absent) {
		m.Float(name, f)
	} else if !m.isWriting() {
		*f = absent
	}
}

// NullableInt reads or writes an integer, or null if *n is nil.
func (m *Fields) NullableInt(name string, n **int64) {
	if m.handleNull(name, *n == nil) {
		return
	}
	if *n == nil {
		*n = new(int64)
	}
	m.Int(name, *n)
}

// Optional reads or writes a nested object, whose fields list declares. The field is omitted if *v is nil.
func Optional[T any](m *Fields, name string, v **T, list func(*T, *Fields)) {
	if *v != nil || m.Has(name) {
		Nullable(m, name, v, list)
	}
}

// List reads or writes an array of at most countMax objects, whose fields list declares. An empty array is read as nil.
func List[T any](m *Fields, name string, v *[]T, countMax int, list func(*T, *Fields)) {
	if m.isWriting() {
		m.writeName(name)
		m.checkLength(name, len(*v), countMax)
		m.writeArray(len(*v), func(i int) { m.writeObject(func(m *Fields) { list(&(*v)[i], m) }) })
		return
	}
	for _, e := range m.source.Array(name, countMax) {
		var element T
		m.source.Element(name, e).readAndRelease(func(m *Fields) { list(&element, m) })
		*v = append(*v, element)
	}
}
