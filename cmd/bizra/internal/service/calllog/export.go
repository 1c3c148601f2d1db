package calllog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/storage/callindex"
	"github.com/bizra/bizra/storage/otlp"
)

// ReadReceiver returns the receiver of calls. It has no URL if calls are not sent.
func ReadReceiver(home *homedir.Home) (to otlp.Receiver, err error) {
	text, err := os.ReadFile(homedir.Dir(home.Dir).Path(settings.FileReceiver))
	if err == nil && !home.Accepts(settings.SettingReceiver, settings.ReceiverSetting(text)) {
		return to, nil // `bizra status` shows the unsigned change
	}
	if errors.Is(err, fs.ErrNotExist) {
		return to, nil
	}
	if err == nil {
		to, err = parseReceiver(text)
	}
	if err != nil {
		return to, fmt.Errorf("read the log export settings: %w: reconfigure them with `bizra hook export URL`", err)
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
func Export(ctx context.Context, x *callindex.Index, home *homedir.Home, cfg otlp.Config) (err error) {
	cfg.Receiver, err = ReadReceiver(home)
	if err != nil || cfg.Receiver.URL == "" {
		return err
	}
	cfg.Update = func(ctx context.Context) error { return UpdateIndex(ctx, x, home) }
	e, err := otlp.New(ctx, x, cfg)
	if err == nil {
		e.Run(ctx)
	}
	return err
}
