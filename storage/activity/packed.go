package activity

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// dictionary has what most calls have in common, because one call is too short to compress by itself. It affects only
// the size, so a new field need not be added. Any change needs a new formVersion.
const dictionary = `"inference":{"tier":"","backend":"","model":"","weights":""},"answered":{"input_tokens":` +
	`,"cached_tokens":,"output_tokens":,"first_token_ms":,"answer_digest":"","subagent":"general-purpose` +
	`","generation":"","cleared":["],"amounts":{"},"trials":["],"targets":{"noise":0,"signal":1},"judged_tool":"` +
	`","decision":"approved","rule":"","approver":"click","approved_by":"","replicas":"","used":"` +
	`","decision":"waiting","rule":"","approve":"","request":"","expires":"20","awaits":"","head":"` +
	`","decision":"denied","rule":"","message":"","part":"","attested":false,"ran":3","line":"20` +
	`{"does":"delete","what":"files","where":"home","whole":true,"lost":true,"labels":["production"]},` +
	`{"does":"send","what":"data","where":"remote","origin":"outside"},"what":"secret","where":"system"` +
	`","effects":[{"does":"write","what":"files","where":"project"}],` +
	`"main":{"does":"write","what":"files","where":"project"},"judged_tool":"Edit` +
	`","effects":[{"does":"read","what":"files","where":"project"}],` +
	`"main":{"does":"read","what":"files","where":"project"},"judged_tool":"Read` +
	`","effects":[{"does":"run","what":"code","where":"project"}],` +
	`"main":{"does":"run","what":"code","where":"project"},"judged_tool":"","result":"failed","took_ms":` +
	`{"id":"","number":3,"entry":1,"digest":"","at":"202Z","recorded":"202Z","agent_id":"` +
	`.claude-code","agent":"claude-code","person":"","host":"","session":"hook-","folder":"/home/","project":"/` +
	`","tool":"Bash","command":"git ","effects":[{"does":"run","what":"unknown","where":"local"}],` +
	`"main":{"does":"run","what":"unknown","where":"local"},` +
	`"judged_tool":"Bash","decision":"allowed","result":"done","took_ms":1,"attested":false,"ran":3,"record":"`

const (
	packWindowBytes = 32 << 10
	rowBytesMax     = 64 << 20 // of a decompressed call; far more than an entry and a line of the log can give
)

// packer converts between a call and its column, which is JSON in a zstd frame. It is safe for concurrent use.
type packer struct {
	encoder *zstd.Encoder
	decoder *zstd.Decoder
}

func newPacker() (packer, error) {
	encoder, err := zstd.NewWriter(nil,
		zstd.WithEncoderDictRaw(0, []byte(dictionary)),
		zstd.WithEncoderConcurrency(1),
		zstd.WithEncoderCRC(false),
		zstd.WithWindowSize(packWindowBytes))
	if err != nil {
		return packer{}, err
	}

	decoder, err := zstd.NewReader(nil,
		zstd.WithDecoderDictRaw(0, []byte(dictionary)),
		zstd.WithDecoderConcurrency(readersMax+1),
		zstd.WithDecoderMaxMemory(rowBytesMax))
	return packer{encoder, decoder}, err
}

func (p packer) pack(row *Row) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false) // a "<" would take six bytes, and the agent's quota counts one
	if err := encoder.Encode(row); err != nil {
		return nil, err
	}
	return p.encoder.EncodeAll(text.Bytes(), nil), nil
}

// into returns a scanner that reads the column into a struct with some of the fields of a [Row].
func (p packer) into(call any) unpacker { return unpacker{p.decoder, call} }

// unpacker is a [sql.Scanner] for the column of a call.
type unpacker struct {
	decoder *zstd.Decoder
	into    any
}

var errUnreadableCall = errors.New("a call cannot be decoded")

func (u unpacker) Scan(column any) error {
	packed, _ := column.([]byte) // anything else gives no valid JSON
	text, err := u.decoder.DecodeAll(packed, nil)
	if err != nil {
		return fmt.Errorf("%w: %w", errUnreadableCall, err)
	}
	return json.Unmarshal(text, u.into)
}
