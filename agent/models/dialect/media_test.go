package dialect

import (
	"encoding/base64"
	"strings"
	"testing"
)

func TestInputMax_ReservesWorstCaseForMedia(t *testing.T) {
	const size = 40_000
	pdf := func(objects string) string {
		return base64.StdEncoding.EncodeToString([]byte("%PDF-1.7 " + objects + strings.Repeat("x", size)))
	}
	expand := strings.NewReplacer(
		"DATA", strings.Repeat("A", size),
		"WORDS", strings.Repeat("a ", size/2),
		"PAGES", pdf("/Type /Pages /Type /Page /Type/Page"),
		"PACKED", pdf("/ObjStm"+strings.Repeat(" endstream", 3)))
	const image = `{"type":"image","source":{"type":"base64","data":"DATA"}}`

	for _, c := range []struct {
		part string
		want int64
	}{
		{image, imageTokens},
		{`{"type":"image_url","image_url":{"url":"data:image/png;base64,DATA"}}`, imageTokens},
		{`{"type":"input_image","image_url":"data:image\/png;base64,DATA"}`, imageTokens},
		{`{"type":"input_image","file_id":"f"}`, imageTokens},
		{`{"type":"image_generation_call","result":"DATA"}`, imageTokens},
		{`{"type":"tool_result","content":[` + image + "," + image + `]}`, 2 * imageTokens},
		{`{"output":{"type":"computer_screenshot","image_url":"data:image/png;base64,DATA"}}`, imageTokens},
		{`{"type":"input_audio","input_audio":{"data":"DATA"}}`, 1000},
		{`{"type":"video_url","video_url":{"url":"data:video/mp4;base64,DATA"}}`, imageTokens + 1000},
		{`{"type":"document","source":{"type":"base64","data":"PAGES"}}`, 2 * pageTokens},
		{`{"type":"file","file":{"file_data":"data:application/pdf;base64,PACKED"}}`, 3 * pageTokens},
		{`{"type":"document","source":{"type":"url","url":"https://a.example/b.pdf"}}`, linkedTokens},
		{strings.Repeat(`{"type":"file"},`, 11) + "{}", mediaTokensMax},

		// The model reads these as text.
		{`{"type":"text","text":"data:image/png;base64,DATA"}`, size},
		{`{"type":"tool_use","input":` + image + `}`, size},
		{`{"type":"document","source":{"type":"text","data":"DATA"}}`, size},
		{`{"type":"input_file","file_data":"data:text/plain;base64,DATA"}`, size},
		{`{"type":"image_url","image_url":"data:,WORDS"}`, imageTokens + size},
	} {
		const framing = 300
		r := mustRead(t, Chat, `{"model":"alias","messages":[{"content":[`+expand.Replace(c.part)+`]}]}`)
		if got := r.WithModel("m").InputMax(0); got < c.want || got > c.want+framing {
			t.Errorf("%s reserves %d tokens, want a little more than %d", c.part, got, c.want)
		}
	}

	r := mustRead(t, Chat, `{"model":"m","messages":[{"content":[{"type":"image"}]}]}`)
	for model, want := range map[string]int64{"claude-x": imageTokensAnthropic, "gpt-4o-mini": 20_000} {
		named := r.WithModel(model)
		if got := named.InputMax(20_000) - named.TextBytes(); got != want {
			t.Errorf("an image for %s with a context of 20,000 reserves %d tokens, want %d", model, got, want)
		}
	}
}

func TestExtrasMax_IncludesAudioOutputAndSearch(t *testing.T) {
	got := mustRead(t, Chat, `{"model":"m","audio":{},"web_search_options":{}}`).ExtrasMax()
	if want := (Extras{AudioOutput: countMax, Searches: 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
