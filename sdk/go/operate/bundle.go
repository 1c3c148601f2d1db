package operate

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// BundleWithArguments adds a call's arguments to its encoded bundle, to the extent that the region provides them.
// Verification reports anything that is missing.
func BundleWithArguments(ctx context.Context, region *client.Client, encoded []byte) ([]byte, error) {
	bundle, err := certificate.ParseBundle(encoded)
	if err != nil {
		return nil, err
	}

	err = bundle.AddArguments(AttachmentsForBundle(ctx, region))
	if err != nil && !errors.Is(err, certificate.ErrLeftOut) {
		return nil, err
	}
	return bundle.Marshal()
}

// AttachmentsForBundle returns the region as the source of [certificate.Bundle.AddArguments]:
//
//	err := bundle.AddArguments(operate.AttachmentsForBundle(ctx, region))
//
// Only voters store attachments, and only readers can fetch them. Otherwise the error matches [certificate.ErrLeftOut].
func AttachmentsForBundle(ctx context.Context, region *client.Client) certificate.AttachmentsFunc {
	return func(index int64) ([]attachment.Attachment, error) {
		attachments, err := region.Attachments(ctx, strconv.FormatInt(index, 10), "")
		problem, isProblem := errors.AsType[*wire.Problem](err)

		// Another voter can give a complete bundle, so damage is no reason to leave the arguments out.
		if !isProblem || problem.Type == wire.TypeAttachmentsDamaged {
			return attachments, err
		}

		switch problem.Status {
		case http.StatusUnauthorized, http.StatusForbidden:
			return nil, fmt.Errorf("%w, because only readers may read attachments: "+
				"export from a voter, with a reader's login or token", certificate.ErrLeftOut)
		case http.StatusGone, http.StatusServiceUnavailable:
			return nil, fmt.Errorf("%w: the node responded: %s", certificate.ErrLeftOut, problem.Detail)
		default:
			return nil, err
		}
	}
}
