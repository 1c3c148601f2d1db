package callindex

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/klauspost/compress/s2"
)

// dictionary has what most calls have in common, because one call is too short to compress by itself. It affects only
// the size, so a new field need not be added. Any change needs a new formVersion.
const dictionary = `"inference":{"tier":"","backend":"","model":"","weights":""},"answered":{"input_tokens":` +
	`,"cached_tokens":,"output_tokens":,"first_token_ms":,"answer_digest":"","subagent":"general-purpose` +
	`","generation":"","cleared":["],"amounts":{"},"trials":["],"targets":{"noise":0,"signal":1},"tool":"` +
	`","verdict":"allowed","rule":"","approver":"click","approved_by":"","replicas":"","grant":` +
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
	`.claude-code","agent":"claude-code","person":"","host":"","session":"hook-","folder":"/home/","project":"/` +
	`","tool":"Bash","command":"git ","effects":[{"does":"run","what":"unknown","where":"local"}],` +
	`"main":{"does":"run","what":"unknown","where":"local"},` +
	`"arguments_state":"private","policy_version":1,"policy":"","conversation":"","input":"` +
	`"verdict":"allowed","result":"done","took_ms":1,"attested":false,"awaits":,"log":"","ran":3,"record":"`

const rowBytesMax = 64 << 20 // of a decompressed call; far more than an entry and a line of the log can give

// packer converts between a call and its column, which is JSON in a block of S2. It is safe for concurrent use.
// zstd would copy the tables of its dictionary for each call, which takes much longer than compressing it.
type packer struct{ dict *s2.Dict }

func newPacker() packer { return packer{s2.MakeDict([]byte(dictionary), nil)} }

// packBuffers is memory that [packer.pack] reuses.
type packBuffers struct {
	text   bytes.Buffer
	packed []byte
}

// pack returns the column of a call. It is valid until the buffers are used again.
func (p packer) pack(row *Row, buffers *packBuffers) ([]byte, error) {
	buffers.text.Reset()
	encoder := json.NewEncoder(&buffers.text)
	encoder.SetEscapeHTML(false) // a "<" would take six bytes, and the agent's quota counts one
	if err := encoder.Encode(row); err != nil {
		return nil, err
	}

	whole := buffers.packed[:cap(buffers.packed)]
	buffers.packed = p.dict.Encode(whole, buffers.text.Bytes()) //nolint:staticcheck // the stored format is S2
	return buffers.packed, nil
}

// into returns a scanner that reads the column into a struct with some of the fields of a [Row].
func (p packer) into(call any) unpacker { return unpacker{p.dict, call} }

// unpacker is a [sql.Scanner] for the column of a call.
type unpacker struct {
	dict *s2.Dict
	into any
}

var errUnreadableRow = errors.New("failed to decode a row")

func (u unpacker) Scan(column any) error {
	packed, _ := column.([]byte) // anything else gives no valid JSON
	if size, err := s2.DecodedLen(packed); err != nil || size > rowBytesMax {
		return errUnreadableRow
	}

	text, err := u.dict.Decode(nil, packed)
	if err != nil {
		return fmt.Errorf("%w: %w", errUnreadableRow, err)
	}
	return json.Unmarshal(text, u.into)
}
