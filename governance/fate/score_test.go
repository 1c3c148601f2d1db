package fate

import (
	"encoding/json"
	"testing"
)

func TestScore_NotMeasuredIsJSONNull(t *testing.T) {
	for text, score := range map[string]Score{
		`{"score":null,"by":"sender","reason":"no-input"}`: {NotMeasured, BySender, ReasonNoInput},
		`{"score":0,"by":"region","reason":"rule-asks"}`:   {0, ByRegion, ReasonRuleAsks},
	} {
		if written, err := json.Marshal(score); err != nil || string(written) != text {
			t.Errorf("%v is written as %s (%v), want %s", score, written, err, text)
		}

		var read Score
		if err := json.Unmarshal([]byte(text), &read); err != nil || read != score {
			t.Errorf("%s is read as %v (%v), want %v", text, read, err, score)
		}
	}
}

// FuzzScore checks that a score survives JSON, and that an unmeasured one never becomes measured.
func FuzzScore(f *testing.F) {
	f.Add(`{"score":null,"by":"sender","reason":"input-private"}`)
	f.Add(`{"score":0.5,"by":"region","reason":"measured-snr"}`)

	f.Fuzz(func(t *testing.T, text string) {
		var first, second Score
		if json.Unmarshal([]byte(text), &first) != nil {
			return
		}

		encoded, err := json.Marshal(first)
		if err == nil {
			err = json.Unmarshal(encoded, &second)
		}
		if err != nil || second != first {
			t.Fatalf("%s decodes as %+v, but as %+v after a round trip (%v)", text, first, second, err)
		}
	})
}
