package dialect

import (
	"fmt"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
)

func TestUsage_EstimatedIfNotReported(t *testing.T) {
	text := chatChunk(`{"content":"` + strings.Repeat("word", 10) + `"}`)
	for _, c := range []struct {
		api  API
		in   string
		want Response
	}{
		{Chat, sseStream(text, text, "[DONE]"), Response{Usage: Usage{3, 0, 20}, Estimated: true}},
		{
			Chat,
			sseStream(text, `{"choices":[{"finish_reason":"length"}],"timings":{"cache_n":4,"prompt_n":5,"predicted_n":6}}`),
			Response{Usage: Usage{5, 4, 6}, Truncated: true},
		},
		{
			Chat, sseStream(text, `{"usage":{"prompt_tokens":-9,"completion_tokens":-9}}`, "[DONE]"),
			Response{Usage: Usage{3, 0, 10}, Estimated: true},
		},
		{Embeddings, `{"data":[{"embedding":[0.5]}],"usage":{"prompt_tokens":9}}`, Response{Usage: Usage{9, 0, 0}}},
	} {
		got := relayText(t, c.api, c.in)
		if have := (Response{Usage: got.Usage, Estimated: got.Estimated, Truncated: got.Truncated}); got.err != nil || !reflect.DeepEqual(have, c.want) {
			t.Errorf("%s: got %+v (%v), want %+v", c.in, have, got.err, c.want)
		}
	}
}

func TestUsage_DetectsTruncatedPrompt(t *testing.T) {
	for words, want := range map[int]bool{100: false, 300: true} { // the backend counts 100 tokens
		r := mustRead(t, Chat, `{"model":"m","messages":[{"content":"`+strings.Repeat("something ", words)+`"}]}`)
		if got := relayTo(httptest.NewRecorder(), r, true, strings.NewReader(sseStream(chatEnd))); got.PromptCut != want {
			t.Errorf("%d words: got %v", words, got.PromptCut)
		}
	}
}

func TestUsage_ReadsExtrasOfProviders(t *testing.T) {
	for counts, want := range map[string]Extras{
		`"cache_creation":{"ephemeral_5m_input_tokens":4}`:           {CacheWrites: 4},
		`"prompt_tokens_details":{"audio_tokens":3,"text_tokens":6}`: {AudioInput: 3},
		`"cost_in_usd_ticks":20000000000`:                            {Billed: 2_000_000},
		`"num_sources_used":1`:                                       {Unpriced: true},
	} {
		got := relayText(t, Chat, `{"choices":[{"message":{"content":"a"}}],"usage":{"prompt_tokens":9,"completion_tokens":7,`+counts+`}}`)
		if got.err != nil || got.Extras != want || got.Estimated {
			t.Errorf("%s: got %+v, want exactly %+v", counts, got, want)
		}
	}
}

func TestUsage_CountsUnreportedCosts(t *testing.T) {
	request := mustRead(t, Chat, `{"model":"m","web_search_options":{}}`)
	if got := relayTo(httptest.NewRecorder(), request, true, strings.NewReader(sseStream(chatEnd))); got.Extras.Searches != 1 {
		t.Errorf("a search model: got %+v, want one search", got.Extras)
	}

	got := relayText(t, Messages, `{"type":"message","content":[],"container":{"id":"c"},"usage":{"input_tokens":9}}`)
	if !got.Extras.Unpriced {
		t.Errorf("a container: got %+v, want a cost without a price", got.Extras)
	}
}

func TestUsage_KnowsWhetherCutStreamHidesOutput(t *testing.T) {
	const text = `{"type":"content_block_start","index":%d,"content_block":{"type":"text","text":"hi"}}`
	const thinking = `{"type":"content_block_start","index":0,"content_block":{"type":"thinking","thinking":""}}`
	for in, want := range map[string]bool{
		sseStream(messageStart):                                 true,
		sseStream(messageStart, thinking, fmt.Sprintf(text, 1)): true,
		sseStream(messageStart, fmt.Sprintf(text, 0)):           false,
	} {
		if got := relayText(t, Messages, in).MayHideOutput; got != want {
			t.Errorf("%q may hide output: %t, want %t", in, got, want)
		}
	}
}
