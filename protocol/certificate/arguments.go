package certificate

import (
	"errors"
	"fmt"
	"slices"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/entry"
)

// ErrLeftOut indicates that an attachment was omitted from a bundle. The bundle is still valid.
var ErrLeftOut = errors.New("omitted from the bundle")

// AttachmentsFunc returns the attachments of the entry at index. If the source cannot provide them, it returns an error
// that wraps [ErrLeftOut] and explains why.
type AttachmentsFunc func(index int64) ([]attachment.Attachment, error)

// AddArguments adds to the offline proof of a tool call the call's input and directories, and the request text that its
// approver signed. These are attachments, of which the ledger has only digests. It does not add others, such as
// outputs, prompts or memories.
//
// If the error wraps [ErrLeftOut], the bundle still contains the attachments that could be added.
func (b *Bundle) AddArguments(attachmentsOf AttachmentsFunc) error {
	call, err := entry.Parse(b.Entry.Data)
	if err != nil {
		return fmt.Errorf("read the entry in the bundle: %w", err)
	}

	// The input of a request to a model is a prompt.
	if !isToolCall(call) || call.Tool() == effect.ModelTool {
		return nil
	}

	// Stop at the first error. If the input was erased, the request's text must not disclose the arguments again.
	if err := b.addInput(call, attachmentsOf); err != nil {
		return fmt.Errorf("the call's arguments: %w", err)
	}
	if err := b.addRequest(call, attachmentsOf); err != nil {
		return fmt.Errorf("the request's text: %w", err)
	}
	return nil
}

// addInput adds a tool call's input and its directories to the bundle, if the proof has only their digests and the
// texts are stored off-ledger as attachments. The error wraps [ErrLeftOut] if the input is no longer available or does
// not fit. Missing directories are not an error.
func (b *Bundle) addInput(call *entry.Entry, attachmentsOf AttachmentsFunc) error {
	data := call.Envelope.Payload.Data
	inputDigest, isDetached := attachment.ParseDigest(data.At("input"))
	directoriesDigest, hasDirectories := attachment.ParseDigest(data.At("directories"))
	if !isDetached && !hasDirectories {
		return nil
	}

	attachments, err := attachmentsOf(call.Index)
	if err != nil {
		return err
	}

	input := findAttachment(attachments, inputDigest)
	if isDetached && input == nil {
		return fmt.Errorf("%w, because their copy in entry %d was erased or is missing", ErrLeftOut, call.Index)
	}
	return b.addAttachments(input, findAttachment(attachments, directoriesDigest))
}

// addRequest adds the text that a call's approver read and whose digest they signed, if the bundle has an approval. The
// text is an attachment of the entry that requested the approval. The error wraps [ErrLeftOut] if that text is no
// longer available, describes another call, or does not fit.
func (b *Bundle) addRequest(call *entry.Entry, attachmentsOf AttachmentsFunc) error {
	if b.Approval == nil {
		return nil
	}
	approval, err := entry.Parse(b.Approval.Data)
	if err != nil {
		return fmt.Errorf("read the approval in the bundle: %w", err)
	}
	if approval.Envelope == nil {
		return fmt.Errorf("the approval in the bundle, entry %d, has no proof", approval.Index)
	}

	// An approval may be given in advance, without a request.
	requestIndex, _ := approval.Envelope.Payload.Data.At("request").Int64()
	if requestIndex == 0 {
		return nil
	}

	attachments, err := attachmentsOf(requestIndex)
	if err != nil {
		return err
	}
	requestAt := slices.IndexFunc(attachments, func(candidate attachment.Attachment) bool {
		return isRequestAttachment(&candidate, approval, call)
	})
	if requestAt < 0 {
		return fmt.Errorf("%w, because it was erased, never sent or lost", ErrLeftOut)
	}

	// A verifier rejects a request that does not match the call. Omit such a request, or an agent that lies in it could
	// invalidate the bundle of its own call.
	arguments, _ := argumentsOf(call, b.Attachments)
	if err := checkRequest(attachments[requestAt].Text, call, arguments); err != nil {
		return fmt.Errorf("%w, because %w", ErrLeftOut, err)
	}
	return b.addAttachments(&attachments[requestAt])
}

// addAttachments adds attachments to the bundle, skipping nil ones and duplicates. If the bundle would exceed a limit,
// it adds none and returns an error that wraps [ErrLeftOut].
func (b *Bundle) addAttachments(attachments ...*attachment.Attachment) error {
	extended := *b
	extended.Attachments = slices.Clone(b.Attachments)
	for _, added := range attachments {
		if added != nil && !slices.Contains(extended.Attachments, *added) {
			extended.Attachments = append(extended.Attachments, *added)
		}
	}

	if _, err := extended.Marshal(); err != nil {
		return fmt.Errorf("%w, which would be too large: %w", ErrLeftOut, err)
	}
	b.Attachments = extended.Attachments
	return nil
}
