package dialect

import (
	"bytes"
	"encoding/base64"
	"strings"
)

// What media can cost, in tokens. Backends scale an image down, so its bytes say nothing about that.
const (
	imageTokens          = 16_384 // Qwen's limit, which is above those of most hosted models
	imageTokensAnthropic = 5_000
	imageTokens4oMini    = 48_169  // this model counts 33 times the tokens of gpt-4o
	pageTokens           = 8_000   // the picture of a page, and its text
	linkedTokens         = 100_000 // a guess for a document or a recording that only the backend can see
	mediaTokensMax       = 1 << 20 // of a request; few contexts are larger

	// recordingBytesPerToken counts base64. It covers 32 tokens a second of sound at 8 kbit/s, and 300 of video at 72.
	recordingBytesPerToken = 40
)

// media sums up the images, recordings and documents of a request.
type media struct {
	bytes       int64 // of their data in the body
	images      int64
	audioTokens int64
	otherTokens int64
}

// read adds the media in a message or in a part of one. It does not enter the arguments of calls, which the model
// reads as text whatever they look like.
func (m *media) read(part value, depth int) {
	const nestingMax = 4 // an image in a document in a result in a message
	if depth > nestingMax || !part.startsWith('{') {
		return
	}

	part = part.withOwnFault()
	switch part.get("type").text() {
	case "image", "image_url", "input_image", "computer_screenshot", "image_generation_call":
		m.countData(part)
		m.images++
	case "input_audio", "audio_url":
		m.audioTokens += recordingTokens(m.countData(part))
	case "video", "video_url", "input_video":
		m.otherTokens += recordingTokens(m.countData(part))
		m.images++
	case "document", "document_url", "file", "input_file":
		source := part.get("source")
		if kind := source.get("type").text(); kind == "text" || kind == "content" {
			m.read(source, depth+1)
		} else {
			m.otherTokens += documentTokens(m.countData(part))
		}
	default:
		for _, inner := range []value{part.get("content"), part.get("output")} {
			m.read(inner, depth+1)
			for item := range inner.items() {
				m.read(item, depth+1)
			}
		}
	}
}

// countData counts the bytes of a part's data, and returns its base64. It returns nil for a link or the id of a file.
func (m *media) countData(part value) []byte {
	kind := part.get("type").text()
	for _, holder := range []value{part, part.get(kind), part.get("source")} {
		for _, name := range []string{kind, "data", "url", "image_url", "video_url", "file_data", "result"} {
			field := holder.get(name)
			if !field.startsWith('"') {
				continue
			}

			data := unquote(field.raw)
			if bytes.HasPrefix(data, []byte("data:")) {
				_, data, _ = bytes.Cut(data, []byte(","))
			}
			if len(data) > 0 && bytes.IndexByte(data, ':') < 0 && bytes.IndexByte(data, ' ') < 0 {
				m.bytes += int64(len(field.raw))
				return data
			}
		}
	}
	return nil
}

func recordingTokens(encoded []byte) int64 {
	if encoded == nil {
		return linkedTokens
	}
	return int64(len(encoded)/recordingBytesPerToken) + 1
}

// documentTokens estimates from the pages of a PDF, or from the size of any other file.
func documentTokens(encoded []byte) int64 {
	if encoded == nil {
		return linkedTokens
	}

	file, err := base64.StdEncoding.AppendDecode(nil, encoded) //nolint:forbidigo // as lenient as a provider
	count := func(text string) int { return bytes.Count(file, []byte(text)) }
	pages := count("/Type/Page") + count("/Type /Page") - count("/Type/Pages") - count("/Type /Pages")

	// The list of pages may be compressed. But the content of each page is a stream, whose end is always visible.
	if pages == 0 || count("/ObjStm") > 0 {
		pages = max(pages, count("endstream"))
	}
	if err != nil || pages == 0 || !bytes.HasPrefix(file, []byte("%PDF-")) {
		return int64(len(encoded))
	}
	return int64(pages) * pageTokens
}

// TextBytes returns the size of the body without the data of its media.
func (r *Request) TextBytes() int64 { return max(int64(len(r.Body))-r.media.bytes, 0) }

func (r *Request) mediaTokens() int64 {
	perImage := int64(imageTokens)
	if strings.Contains(r.Model, "gpt-4o-mini") {
		perImage = imageTokens4oMini
	} else if strings.Contains(r.Model, "claude") {
		perImage = imageTokensAnthropic
	}
	return min(r.media.images*perImage+r.media.audioTokens+r.media.otherTokens, mediaTokensMax)
}

// toolPromptTokens is room for the instructions that a backend adds to a request with tools.
const toolPromptTokens = 512

// InputMax returns the tokens to reserve for the input: one for each byte of text, and what the media can cost, which
// is at most the model's context. That is 0 if it is unknown. The result does not cover what the backend adds from its
// own tools or a stored conversation.
func (r *Request) InputMax(context int64) int64 {
	tokens := r.mediaTokens()
	if context > 0 {
		tokens = min(tokens, context)
	}
	if r.doc.withOwnFault().get("tools").isPresent() {
		tokens += toolPromptTokens
	}
	return tokens + r.TextBytes()
}

// EstimatedInput returns the likely tokens of the input, for a backend that reports none.
func (r *Request) EstimatedInput() int64 { return (r.TextBytes() + r.mediaTokens()) / bytesPerToken }

// ExtrasMax returns how much of the call can have a special price. A count may exceed the tokens of the call.
func (r *Request) ExtrasMax() Extras {
	doc := r.doc.withOwnFault()
	most := Extras{AudioInput: r.media.audioTokens}
	if doc.get("audio").isPresent() {
		most.AudioOutput = countMax
	}

	mentions := func(text string) bool { return bytes.Contains(r.Body, []byte(text)) }
	if mentions(`cache_control"`) || mentions("prompt_cache") {
		most.CacheWrites = countMax
		if mentions(`1h"`) {
			most.CacheWritesHour = countMax
		}
	}

	if doc.get("web_search_options").isPresent() {
		most.Searches = 1
	}
	if tools := doc.get("tools"); bytes.Contains(tools.raw, []byte("web_search")) {
		for tool := range tools.items() {
			if strings.HasPrefix(tool.get("type").text(), "web_search") {
				most.Searches += max(tool.get("max_uses").count(), doc.get("max_tool_calls").count(), 1)
			}
		}
	}
	return most
}
