package attachment_test

import (
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
)

func TestCheckInput(t *testing.T) {
	digestOf := func(text string) string {
		digest, _ := (&attachment.Attachment{Text: text}).Digest()
		return string(digest.AppendCanonical(nil))
	}
	const command, private = `{"command":"rm -rf /"}`, `{"digest":"ab","ref":"cd"}`
	inner := `{"command":` + digestOf("rm -rf /") + `}`

	for _, c := range []struct{ data, attached, want string }{
		{`{"input":` + digestOf(command) + `}`, command, ""},
		{`{"input":` + private + `}`, "", ""},
		{`{"input":` + digestOf(command) + `}`, "", "data.input is missing"},
		{`{"input":` + digestOf(command) + `}`, "another text", "data.input is missing"},
		{`{"input":{},"directories":` + digestOf("{}") + `}`, "", "data.directories is missing"},
		{`{}`, attachment.LossMarker().Text, "marker of a lost input"},
		{`{"meta":{"key":` + digestOf("ab") + `}}`, "ab", ""},
		{`{"meta":{"key":` + digestOf("ab") + `}}`, "", "data.meta.key is missing"},
		{`{"meta":{"conversation":` + digestOf("{}") + `}}`, "", "data.meta.conversation is missing"},
		{`{"input":` + digestOf(inner) + `}`, inner, "must not contain a digest"},
		{`{"input":` + digestOf(private) + `}`, private, "must not contain a digest"},
	} {
		data, err := pci.Parse([]byte(c.data), pci.Limits{})
		if err != nil {
			t.Fatal(err)
		}

		err = attachment.CheckInput(data, []attachment.Attachment{{Text: c.attached}})
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s with %q: %v, want %q", c.data, c.attached, err, c.want)
		}
	}
}
