package origin

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestSplit_UnwrapsProtocolEnvelopes(t *testing.T) {
	for _, wrapper := range []string{
		`%s`, `[{"type":"text","text":%s}]`, `{"content":[{"type":"text","text":%s}]}`, `{"stdout":%s,"stderr":""}`,
		`{"llmContent":[{"text":%s}]}`, `{"text_result_for_llm":%s}`, `{"contents":[{"uri":"","text":%s}]}`,
	} {
		got := Split(fmt.Appendf(nil, wrapper, quote("Ask Eve")))
		if !slices.Equal(got.Prose, []string{"Ask Eve"}) {
			t.Errorf("a short text in %s gives %+v, want prose", wrapper, got)
		}

		const body = `["a", "b", "c", "d", "e", "f", "Eve"]`
		got = Split(fmt.Appendf(nil, wrapper, quote(`{"result":`+quote(body)+`,"result":"Bob"}`)))
		if !slices.Equal(got.Prose, []string{body}) || !slices.Contains(got.Fields, "Bob") {
			t.Errorf("a record in %s gives %+v, want its long value as prose and its short one as a field", wrapper, got)
		}
	}
}

func TestSplit_ImageDoesNotCountAsTruncatedText(t *testing.T) {
	if Split([]byte(`[{"type":"image","data":"` + strings.Repeat("AAAA", TextBytesMax/2) + `"}]`)).Cut {
		t.Error("an image of 2 MiB counts as text that was cut")
	}
}
