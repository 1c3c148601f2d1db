package calls

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

func rowWithInput(t *testing.T, text string) *Row {
	t.Helper()
	row := &Row{Call: wire.Call{Tool: "refund", Entry: new(int64(1))}, InputSum: []byte{1}}
	if err := row.ReadArguments(func(*Ref) (string, bool, error) { return text, false, nil }); err != nil {
		t.Fatal(err)
	}
	return row
}

func TestShorten_PaddingHidesNoArgument(t *testing.T) {
	var manyFields strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&manyFields, `"a%03d":1,`, i)
	}

	for padding, want := range map[string]string{
		`"a":"` + strings.Repeat("x", listedArgumentsMax) + `",`: `"z":90000`,
		manyFields.String(): ` more"`,
	} {
		row := rowWithInput(t, "{"+padding+`"z":90000}`)
		Shorten(&row.Call)
		if !row.ArgumentsTruncated {
			t.Errorf("the arguments %s are not marked as cut", row.Arguments)
		}
		if !json.Valid([]byte(row.Arguments)) {
			t.Errorf("the list has %s, want valid JSON", row.Arguments)
		}
		if !strings.Contains(row.Arguments, want) {
			t.Errorf("the list has %s, want %s in it", row.Arguments, want)
		}
	}
}

func FuzzArguments(f *testing.F) {
	f.Add(`{"amount":900,"note":"x"}`)
	f.Add(`{"a":1,"a":2}`)
	f.Fuzz(func(t *testing.T, text string) {
		row := rowWithInput(t, text)
		sieve := NewSieve(&wire.CallQuery{Text: "*note*"})
		if HasTerms(&row.Call, ParseTerms("*note*")) && !sieve.Passes(sieve.Mark([]byte(text))) {
			t.Error("the sieve excludes a match")
		}

		Shorten(&row.Call)
		if len(row.Arguments) > listedArgumentsMax+len("…") {
			t.Errorf("a list has %d bytes of arguments", len(row.Arguments))
		}
	})
}

func TestRef_SelectsAttachmentByDigest(t *testing.T) {
	wanted, other := attachment.Attachment{Text: "wanted"}, attachment.Attachment{Text: "other"}
	sum := wanted.Sum()
	ref := Ref{Sum: sum[:]}

	check.Equal(t, ref.FindText([]attachment.Attachment{other, wanted}), "wanted")
	check.Equal(t, ref.FindText([]attachment.Attachment{other}), "")
}

func TestMatchesSession_RejectsOtherSession(t *testing.T) {
	row := Row{Call: wire.Call{Session: "own"}}
	for session, want := range map[string]bool{"own": true, "other": false} {
		t.Run(session, func(t *testing.T) {
			matches, _, err := row.MatchesSession(session, nil)
			check.NoError(t, err)
			check.Equal(t, matches, want)
		})
	}
}
