package calllog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/storage/activity"
	"github.com/bizra/bizra/storage/otlp"
)

// Receiver returns the receiver of calls. It has no URL if calls are not sent.
func Receiver(g *govern.Governor) (to otlp.Receiver, err error) {
	text, err := os.ReadFile(userdir.Dir(g.Dir).Path(settings.FileReceiver))
	if err == nil && !g.Accepts(settings.SettingReceiver, settings.ReceiverSetting(text)) {
		return to, nil // `bizra status` shows the unsigned change
	}
	if errors.Is(err, fs.ErrNotExist) {
		return to, nil
	}
	if err == nil {
		to, err = parseReceiver(text)
	}
	if err != nil {
		return to, fmt.Errorf("read the receiver of logs: %w: set it again with `bizra hook export URL`", err)
	}
	return to, nil
}

func parseReceiver(data []byte) (to otlp.Receiver, err error) {
	if err := json.Unmarshal(data, &to); err != nil {
		return to, err
	}
	return to, to.Validate()
}

// Export sends the calls of this machine's agents until the context ends. It does nothing if there is no receiver.
// It sets cfg.Receiver and cfg.Update.
func Export(ctx context.Context, x *activity.Index, g *govern.Governor, cfg otlp.Config) (err error) {
	cfg.Receiver, err = Receiver(g)
	if err != nil || cfg.Receiver.URL == "" {
		return err
	}
	cfg.Update = func(ctx context.Context) error { return Read(ctx, x, g) }
	e, err := otlp.New(ctx, x, cfg)
	if err == nil {
		e.Run(ctx)
	}
	return err
}
