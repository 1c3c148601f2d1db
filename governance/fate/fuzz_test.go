package fate

import (
	"encoding/json"
	"testing"
)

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
