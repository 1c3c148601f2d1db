package kv_test

import (
	"encoding/hex"
	"fmt"
	"testing"

	"github.com/bizra/bizra/fsm/internal/kv"
)

// TestGoldenEncoding pins which encodings of a command and of a record the CBOR library reads, and as what. All
// replicas must read the same. How it writes them is part of the state that TestGoldenCommands pins.
func TestGoldenEncoding(t *testing.T) {
	type record struct {
		_     struct{} `cbor:",toarray"`
		Count int64
		Score float64
		Text  string
		Data  []byte
		List  [][]byte
	}

	for _, c := range []struct{ what, text, want string }{
		{"as it is written", "8501f93c006161420102814103", "{{} 1 1 a [1 2] [[3]]}"},
		{"a longer form of an integer", "851801f93c006161420102814103", "{{} 1 1 a [1 2] [[3]]}"},
		{"an integer of 64 bits", "851b0000000000000001f93c006161420102814103", "{{} 1 1 a [1 2] [[3]]}"},
		{"an integer beyond int64", "851bfffffffffffffffff93c006161420102814103", "refused"},
		{"an integer for a float", "8501016161420102814103", "{{} 1 1 a [1 2] [[3]]}"},
		{"a float for an integer", "85f93c00f93c006161420102814103", "refused"},
		{"a longer form of a float", "8501fb3ff00000000000006161420102814103", "{{} 1 1 a [1 2] [[3]]}"},
		{"not a number", "8501f97e006161420102814103", "{{} 1 NaN a [1 2] [[3]]}"},
		{"text for bytes", "8501f93c0061616161814103", "refused"},
		{"bytes for text", "8501f93c004161420102814103", "refused"},
		{"text that is not UTF-8", "8501f93c0061ff420102814103", "refused"},
		{"null for everything", "85f6f6f6f6f6", "{{} 0 0  [] []}"},
		{"undefined", "85f7f7f7f7f7", "{{} 0 0  [] []}"},
		{"an element less", "8401f93c006161420102", "refused"},
		{"an element more", "8601f93c00616142010281410300", "refused"},
		{"a byte more", "8501f93c00616142010281410300", "refused"},
		{"an array without a length", "9f01f93c006161420102814103ff", "refused"},
		{"a text without a length", "8501f93c007f6161ff420102814103", "refused"},
		{"a tag", "8501f93c006161c2420102814103", "refused"},
		{"a bignum", "85c24101f93c006161420102814103", "refused"},
		{"a map", "a0", "refused"},
		{"an array of integers for bytes", "8501f93c006161820102814103", "{{} 1 1 a [1 2] [[3]]}"},
		{"a length beyond the end", "8501f93c0061615b7fffffffffffffff", "refused"},
		{"nested too deep", "8501f93c0061614201028181818181818181818100", "refused"},
		{"nothing", "", "refused"},
	} {
		b, err := hex.DecodeString(c.text)
		if err != nil {
			t.Fatal(err)
		}

		var r record
		got := "refused"
		if err := kv.Unmarshal(b, &r); err == nil {
			got = fmt.Sprint(r)
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.what, got, c.want)
		}
	}
}
