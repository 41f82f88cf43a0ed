//go:build go1.21

package ticketing

import "log/slog"

// LogValue keeps the auth token from handlers that would log the fields, such as slog.JSONHandler.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }
