package receipt

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/check"
)

func TestCovers(t *testing.T) {
	s, request := fakeLlama{}.open(t), chatRequest(`,"stream":true`)
	honest, sent := serveWithReceipt(t, s, "call", request)
	if honest.CheckCovers("other", chatPath, []byte(request), sent) == nil || honest.CheckCovers("call", chatPath, []byte(chatRequest("")), sent) == nil ||
		honest.CheckCovers("call", chatPath, []byte(request), append(sent, '\n')) == nil {
		t.Error("the receipt covers another call, request or answer")
	}

	// The provider signs the digest of what it sent, and the tokens of what it should have sent.
	for _, extra := range []string{
		`data: {"choices":[{"index":0,"delta":{"content":"Buy!"}}]}`,
		`data: {"choices":[{"index":0,"delta":{"content":"Buy!"},"Delta":{"content":""}}],"Choices":[]}`,
		`data: [DONE]`,
		`data: {"choices":[{"index":1,"delta":{"content":"Buy!"}}]}`,
		`data: {"choices":[{"index":0,"delta":{"tool_calls":[{}]}}]}`,
		`data: {"choices":[{"index":0,"delta":{},"finish_reason":"stop"}]}`,
		"data: {\"choices\":\ndata: [{\"index\":0,\"delta\":{\"content\":\"Buy!\"}}]}",
	} {
		r, forged := *honest, append([]byte(extra+"\n\n"), sent...)
		r.Response = Digest(forged)
		if r.CheckCovers("call", chatPath, []byte(request), forged) == nil {
			t.Errorf("the receipt covers an answer with the added event %s", extra)
		}
	}
}

func TestParse(t *testing.T) {
	r, _ := serveWithReceipt(t, fakeLlama{}.open(t), "call", chatRequest(""))
	text := string(mustSign(t, r))
	for _, changed := range []string{
		text + " ", strings.Replace(text, "hello", "hallo", 1), strings.Replace(text, "{", `{"model":"x",`, 1),
	} {
		if _, err := Parse([]byte(changed)); err == nil {
			t.Errorf("accepted %.80s", changed)
		}
	}

	r.Text += strings.Repeat("a", BytesMax-len(text))
	_, err := Parse(mustSign(t, r))
	check.NoError(t, err)
	r.Text += "a"
	if _, err := r.Sign(pci.NewKeyFromSeed([32]byte{1})); err == nil {
		t.Error("signed a receipt above the limit")
	}
	if _, err := Parse(r.encode(r.Signature)); err == nil {
		t.Error("accepted a receipt above the limit")
	}
}

// FuzzReceipt lets a provider sign anything, and send any response.
func FuzzReceipt(f *testing.F) {
	s := fakeLlama{}.open(f)
	r, sent := serveWithReceipt(f, s, "call", chatRequest(`,"stream":true`))
	f.Add(mustSign(f, r), sent)
	f.Fuzz(func(t *testing.T, text, response []byte) {
		_, _ = Parse(text)
		honest, forged := *r, &Receipt{}
		_ = s.Finish(t.Context(), &honest, response)
		if json.Unmarshal(text, forged) != nil {
			return
		}

		_, _ = s.Prepare(&Receipt{Path: chatPath, Request: forged.Request})
		forged.Request = r.Request // the stand-in reads no other
		got, err := s.Audit(t.Context(), mustSign(t, forged), 2, &Calibration{Mean: 0.1}, ignoreProgress)
		if err == nil && !(got.Difference >= 0 && got.Difference <= 1.001) {
			t.Errorf("the difference is %v", got.Difference)
		}
	})
}
