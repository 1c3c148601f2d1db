package usertext_test

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/test/kit/check"
)

func TestDecode_ReturnsUTF8(t *testing.T) {
	for content, want := range map[string]string{
		"":                      "",
		"a":                     "a",
		"aé":                    "aé",
		"\ufeff":                "",
		"\ufeffaé":              "aé",
		"\xff\xfea\x00\xe9\x00": "aé",
		"\xfe\xff\x00a\x00\xe9": "aé",
		"a\xe9b":                "a\xe9b", // the parser must see that this is not UTF-8
	} {
		check.Equal(t, string(usertext.Decode([]byte(content))), want)

		stream := usertext.NewReader(iotest.OneByteReader(strings.NewReader(content)))
		check.Equal(t, string(check.Must(io.ReadAll(stream))), want)
	}
}

func TestNewReader_KeepsLargeReads(t *testing.T) {
	const size = 1 << 20
	stream := usertext.NewReader(strings.NewReader(strings.Repeat("a", size)))

	buffer := make([]byte, size)
	first := check.Must(stream.Read(buffer))
	second := check.Must(stream.Read(buffer))
	check.Equal(t, first+second, size)
}
