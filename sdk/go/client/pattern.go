package client

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/protocol/pattern"
	"github.com/bizra/bizra/sdk/wire"
)

// patternPagesMax bounds pagination. A node's patterns fit in fewer pages.
const patternPagesMax = 8

// Report reports text as a prompt injection. The text is visible to the region's readers, so redact secrets first. The
// sender must be an approver or an [Operator]. Reports from the same conversation are counted once, so it is safe to
// retry. The error is a [*pci.Reject] if the region denies the report.
func (c *Client) Report(ctx context.Context, conversation, text string, sender Sender) (*outcome.Receipt, error) {
	if text == "" || len(text) > pattern.ReportBytesMax {
		return nil, fmt.Errorf("a report must be 1 to %d bytes, got %d", pattern.ReportBytesMax, len(text))
	}

	attached := attachment.Attachment{Text: strings.ToValidUTF8(text, " ")}
	_, _ = rand.Read(attached.Salt[:]) // it never fails
	digest, err := attached.Digest()
	if err != nil {
		return nil, err
	}

	sum := sha256.Sum256([]byte(conversation))
	data := map[string]any{"conversation": hex.EncodeToString(sum[:pattern.ConversationBytes]), "text": digest}
	receipt, err := c.submitWithAttachments(ctx, action.PatternReport, data, sender, attached)
	if err != nil {
		return nil, err
	}
	denial := receipt.Err()
	return receipt, denial
}

// Passages returns the prompt injection passages known to the node. finders lists the keys specified in the
// constitution.
func (c *Client) Passages(ctx context.Context, finders []string) ([]pattern.Known, error) {
	var rows []outcome.Pattern
	from := new(int64)
	for pages := 0; from != nil && pages < patternPagesMax; pages++ {
		page, err := c.Patterns(ctx, wire.PatternFilter{}, *from, wire.PageItemsMax)
		if err != nil {
			return nil, err
		}
		rows = append(rows, page.Patterns...)
		from = page.Next
	}
	return pattern.Select(rows, finders, time.Now().UnixMilli()), nil
}
