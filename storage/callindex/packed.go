package callindex

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/klauspost/compress/s2"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/storage/internal/sqlindex"
)

// dictionary has what the JSON of many calls has in common, because one call is too short to compress by itself. It
// affects only the size, so a new field need not be added. Any change needs a new formVersion.
const dictionary = `"inference":{"tier":"","backend":"","model":"","weights":""},"response":{"input_tokens":` +
	`,"cached_tokens":,"output_tokens":,"first_token_ms":,"response_digest":"","subagent":"general-purpose` +
	`","generation":"","cleared":["],"amounts":{"},"audit_rules":["],"targets":{"noise":0,"signal":1},"tool":"` +
	`","verdict":"allowed","rule":"","approver":"prompt","approved_by":"","replicas":"","grant":` +
	`","verdict":"held","rule":"","request":"","request_entry":,"request_state":"waiting","expires":"20` +
	`","verdict":"denied","rule":"","message":"","part":"","verdict":"recorded","result":"blocked","claimed":"20` +
	`{"does":"delete","what":"files","where":"home","whole":true,"lost":true,"labels":["production"]},` +
	`{"does":"send","what":"data","where":"remote","origin":"outside"},"what":"secret","where":"system"` +
	`","effects":[{"does":"write","what":"files","where":"project"}],` +
	`"main":{"does":"write","what":"files","where":"project"},"tool":"Edit` +
	`","effects":[{"does":"read","what":"files","where":"project"}],` +
	`"main":{"does":"read","what":"files","where":"project"},"tool":"Read` +
	`","effects":[{"does":"run","what":"code","where":"project"}],` +
	`"main":{"does":"run","what":"code","where":"project"},"result":"failed","took_ms":` +
	`{"id":"","number":3,"entry":1,"digest":"","at":"202Z","agent_id":"` +
	`.claude-code","agent":"claude-code","person":"","host":"","session":"hook-","dir":"/home/","project":"/` +
	`","tool":"Bash","command":"git ","effects":[{"does":"run","what":"unknown","where":"local"}],` +
	`"main":{"does":"run","what":"unknown","where":"local"},` +
	`"arguments_state":"private","policy_version":1,"policy":"","conversation":"","input":"` +
	`"verdict":"allowed","result":"done","took_ms":1,"attested":false,"awaits":,"log":"","ran":3,"record":"`

const rowBytesMax = 64 << 20 // of a decompressed call; far more than an entry and a line of the log can give

// usualRowBytes is about the size of a call's column.
const usualRowBytes = 384

// packer converts between a call and its column. It is safe for concurrent use.
//
// The fields that most calls have are stored in binary, which is several times faster than JSON. Before them come all
// other fields, if any is set, as JSON in a block of S2. So a new field of [Row] needs no change here. zstd would copy
// the tables of its dictionary for each call, which takes much longer than compressing it.
type packer struct{ dict *s2.Dict }

func newPacker() packer { return packer{s2.MakeDict([]byte(dictionary), nil)} }

// packBuffers is memory that [packer.pack] reuses.
type packBuffers struct {
	rest   Row
	text   bytes.Buffer
	packed []byte
}

// packedStrings and packedNumbers return most of the binary fields. Any change needs a new formVersion.
func (r *Row) packedStrings() [20]*string {
	return [...]*string{
		&r.ID, &r.Digest, &r.At, &r.AgentID, &r.Agent, &r.Person, &r.Host, &r.Session, &r.Conversation, &r.Dir,
		&r.Project, &r.Tool, &r.Command, &r.ArgumentsState, &r.Policy, (*string)(&r.Verdict), &r.Result, &r.LogID,
		&r.Record, &r.Instances,
	}
}

func (r *Row) packedNumbers() [5]*int64 {
	return [...]*int64{&r.Number, &r.Ran, &r.Awaits, &r.PolicyVersion, &r.TookMillis}
}

func textsOf(e *effect.Effect) [5]*string {
	return [...]*string{
		(*string)(&e.Does), (*string)(&e.What), (*string)(&e.Where), (*string)(&e.TargetOrigin), (*string)(&e.Labels),
	}
}

// pack returns the column of a call.
func (p packer) pack(row *Row, buffers *packBuffers) ([]byte, error) {
	rest, err := p.packRest(row, buffers)
	if err != nil {
		return nil, err
	}

	column := appendBytes(make([]byte, 0, usualRowBytes), rest)
	for _, text := range row.packedStrings() {
		// Readers rely on valid UTF-8, as they can for the fields in JSON.
		column = appendBytes(column, strings.ToValidUTF8(*text, "\ufffd"))
	}
	for _, number := range row.packedNumbers() {
		column = binary.AppendVarint(column, *number)
	}
	column = appendBytes(column, row.InputSum)

	column = appendFlag(column, row.Entry != nil)
	if row.Entry != nil {
		column = binary.AppendVarint(column, *row.Entry)
	}

	column = appendFlag(column, row.Main != nil)
	if row.Main != nil {
		column = appendEffect(column, row.Main)
	}

	column = binary.AppendVarint(column, int64(len(row.Effects)))
	for i := range row.Effects {
		column = appendEffect(column, &row.Effects[i])
	}
	return column, nil
}

// packRest returns the fields that are not stored in binary, or nil if none is set. The result is valid until the
// buffers are used again.
func (p packer) packRest(row *Row, buffers *packBuffers) ([]byte, error) {
	rest := &buffers.rest
	*rest = *row
	for _, text := range rest.packedStrings() {
		*text = ""
	}
	for _, number := range rest.packedNumbers() {
		*number = 0
	}
	rest.InputSum = nil
	rest.Entry = nil
	rest.Main = nil
	rest.Effects = nil

	if reflect.ValueOf(rest).Elem().IsZero() {
		return nil, nil
	}

	buffers.text.Reset()
	encoder := json.NewEncoder(&buffers.text)
	encoder.SetEscapeHTML(false) // a "<" would take six bytes, and the agent's quota counts one
	if err := encoder.Encode(rest); err != nil {
		return nil, err
	}

	whole := buffers.packed[:cap(buffers.packed)]
	buffers.packed = p.dict.Encode(whole, buffers.text.Bytes()) //nolint:staticcheck // the stored format is S2
	return buffers.packed, nil
}

// appendBytes appends what [runReader.readBytes] reads.
func appendBytes[T string | []byte](column []byte, text T) []byte {
	column = binary.AppendVarint(column, int64(len(text)))
	return append(column, text...)
}

func appendFlag(column []byte, flag bool) []byte {
	if flag {
		return binary.AppendVarint(column, 1)
	}
	return binary.AppendVarint(column, 0)
}

func appendEffect(column []byte, e *effect.Effect) []byte {
	for _, text := range textsOf(e) {
		column = appendBytes(column, *text)
	}

	column = appendFlag(column, e.Whole)
	return appendFlag(column, e.Lost)
}

func readEffect(column *runReader) (e effect.Effect) {
	for _, text := range textsOf(&e) {
		*text = string(column.readBytes())
	}

	e.Whole = column.readInt() != 0
	e.Lost = column.readInt() != 0
	return e
}

// scannerFor returns a scanner that reads the column into an empty row.
func (p packer) scannerFor(row *Row) unpacker { return unpacker{p.dict, row} }

// unpacker is a [sql.Scanner] for the column of a call.
type unpacker struct {
	dict *s2.Dict
	row  *Row
}

var errUnreadableRow = errors.New("failed to decode a row")

func (u unpacker) Scan(stored any) error {
	// The JSON comes first, because it has empty values for some of the binary fields.
	column := newRunReader(stored)
	if err := u.unpackRest(column.readBytes()); err != nil {
		return fmt.Errorf("%w: %w", errUnreadableRow, err)
	}

	row := u.row
	for _, text := range row.packedStrings() {
		*text = string(column.readBytes())
	}
	for _, number := range row.packedNumbers() {
		*number = column.readInt()
	}
	row.InputSum = append([]byte(nil), column.readBytes()...)

	if hasEntry := column.readInt() != 0; hasEntry {
		row.Entry = new(column.readInt())
	}
	if hasMain := column.readInt() != 0; hasMain {
		row.Main = new(readEffect(&column))
	}

	row.Effects = []effect.Effect{}
	for left := column.readInt(); left > 0 && column.err == nil; left-- {
		row.Effects = append(row.Effects, readEffect(&column))
	}

	if column.hasMore() {
		return errUnreadableRow
	}
	return column.err
}

// unpackRest reads the result of [packer.packRest].
func (u unpacker) unpackRest(packed []byte) error {
	text, err := decompress(u.dict, packed)
	if err != nil || len(text) == 0 {
		return err
	}
	return json.Unmarshal(text, u.row)
}

func decompress(dict *s2.Dict, packed []byte) ([]byte, error) {
	if len(packed) == 0 {
		return nil, nil
	}
	if size, err := s2.DecodedLen(packed); err != nil || size > rowBytesMax {
		return nil, s2.ErrCorrupt
	}
	return dict.Decode(nil, packed)
}

// addSum returns a column with a checksum, which shows whether a row in a damaged page is intact. If the column has a
// wrong one already, it returns [errUnreadableRow].
//
// The checksum is the first member of the JSON, which bizra 0.1.0 ignores, and drops when it changes the row.
func (p packer) addSum(stored []byte) ([]byte, error) {
	column := newRunReader(stored)
	text, err := decompress(p.dict, column.readBytes())
	if err != nil || column.err != nil {
		return nil, errUnreadableRow
	}

	const key, digits = `{"sum":"`, 8
	hasSum := bytes.HasPrefix(text, []byte(key))
	members := []byte("}")
	if hasSum {
		members = text[min(len(key)+digits+1, len(text)):]
	} else if len(text) > 0 {
		members = append([]byte(","), text[1:]...)
	}

	sum := sqlindex.Checksum(slices.Concat(members, column.unread))
	summed := fmt.Appendf(nil, `%s%0*x"%s`, key, digits, sum, members)
	if hasSum && !bytes.Equal(summed, text) {
		return nil, errUnreadableRow
	}

	rest := p.dict.Encode(nil, summed) //nolint:staticcheck // the stored format is S2
	return append(appendBytes(nil, rest), column.unread...), nil
}
