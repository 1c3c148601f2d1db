package prefixtree

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"strings"
	"testing"
)

// referenceRoot is a second implementation of the specification. It uses strings of zeros and ones as labels, and builds the
// tree from scratch.
func referenceRoot(set pairs) [32]byte {
	if len(set) == 0 {
		return sha256.Sum256([]byte("bizra-state-v1:\x00"))
	}

	values := map[string][32]byte{}
	var keys []string
	for k, v := range set {
		text := bitText(k)
		keys = append(keys, text)
		values[text] = v
	}

	slices.Sort(keys)
	return referenceNodeHash(keys, values)
}

func bitText(key [32]byte) string {
	var s strings.Builder
	for _, b := range key {
		for bit := 7; bit >= 0; bit-- {
			s.WriteByte('0' + b>>bit&1)
		}
	}
	return s.String()
}

func bitBytes(text string) []byte {
	out := make([]byte, 32)
	for i, c := range text {
		if c == '1' {
			out[i/8] |= 0x80 >> (i % 8)
		}
	}
	return out
}

func referenceNodeHash(keys []string, values map[string][32]byte) [32]byte {
	var b bytes.Buffer
	b.WriteString("bizra-state-v1:")
	if len(keys) == 1 {
		value := values[keys[0]]
		b.WriteByte(1)
		b.Write(bitBytes(keys[0]))
		b.Write(value[:])
		return sha256.Sum256(b.Bytes())
	}

	common := keys[0]
	for _, k := range keys {
		for !strings.HasPrefix(k, common) {
			common = common[:len(common)-1]
		}
	}

	var sides [2][]string
	for _, k := range keys {
		side := k[len(common)] - '0'
		sides[side] = append(sides[side], k)
	}

	b.Write([]byte{2, byte(len(common) >> 8), byte(len(common))})
	b.Write(bitBytes(common))
	for _, side := range sides {
		hash := referenceNodeHash(side, values)
		b.Write(hash[:])
	}
	return sha256.Sum256(b.Bytes())
}

func TestReference_BitStringsRoundTrip(t *testing.T) {
	if got := bitText([32]byte{0: 0xa5, 31: 1}); !strings.HasPrefix(got, "10100101") || !strings.HasSuffix(got, "00000001") {
		t.Fatalf("bitText = %s", got)
	}
	key := [32]byte{1, 2, 3, 31: 0xff}
	if !bytes.Equal(bitBytes(bitText(key)), key[:]) {
		t.Fatal("bitBytes does not undo bitText")
	}
}
