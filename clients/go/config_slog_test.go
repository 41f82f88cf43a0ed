//go:build go1.21

package ticketing

import (
	"encoding/base64"
	"log/slog"
	"testing"
)

func TestALoggedConfigHidesItsToken(t *testing.T) {
	log, token := &warnings{}, []byte("s3cret")
	slog.New(slog.NewJSONHandler(log, nil)).Info("starting", "config", Config{Addresses: []string{"a:1"}, AuthToken: token})
	expect(t, log.count("s3cret")+log.count(base64.StdEncoding.EncodeToString(token)), 0)
	expect(t, log.count("a:1"), 1)
}
