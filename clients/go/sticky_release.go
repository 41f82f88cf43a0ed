package ticketing

// This file releases a sticky lock, which belongs to a holder name (sticky.go). A release continues in the background
// if its caller stops waiting. So the client tracks the releases in progress, and a new acquire under the same name
// waits for them.

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// A stickyName identifies the sticky grant that a name has of a key, whatever its token.
type stickyName struct{ key, holder string }

// ReleaseSticky releases the name's lock. With a token other than 0 it releases only that grant, so pass the token if you
// have it. It looks the grant up and then releases it by its token, so a request that the network delays cannot end a
// later grant. Each of the two steps is tried like Release: for 5 s, in the background if ctx ends earlier.
// Without a token, nothing is released if ctx ends before the grant is found.
//
// After an error, repeat the release until it has an answer before you acquire under that name again.
func (c *Client) ReleaseSticky(ctx context.Context, key, holder string, token uint64) (ReleaseOutcome, error) {
	// stickStep is called only to check the key and the name.
	if _, err := stickStep(key, holder, 0); err != nil {
		return 0, err
	}
	if err := contextError(ctx); err != nil {
		return 0, err
	}
	// Register the release for awaitReleases.
	done := make(chan struct{})
	c.stickyReleases.Store(done, stickyName{key, holder})
	outcome, err := startRelease(c.backend, false, func() (ReleaseOutcome, error) {
		defer close(done)
		defer c.stickyReleases.Delete(done)
		outcome, err := c.backend.releaseName(ctx, key, holder, token)
		if err != errHeldByName {
			return outcome, err
		}
		c.log.Warn(fmt.Sprintf("ticketing: %q holds %q under another identity, so this release did nothing: use that "+
			"identity's token, or release it by force", holder, key))
		return NotCurrent, nil
	}).wait(ctx)
	if errors.Is(err, ErrIndeterminate) {
		err = fmt.Errorf("%w: repeat ReleaseSticky until it has an answer, and only then acquire under that name again", err)
	}
	return outcome, err
}

// awaitReleases waits for this client's releases of the name. One that continues in the background would otherwise end
// the grant that an acquire is about to report. It fails at the deadline. If ctx ends, it returns nil, and the caller's
// next step fails.
func (c *Client) awaitReleases(ctx context.Context, deadline time.Time, name stickyName) (err error) {
	c.stickyReleases.Range(func(done, released any) bool {
		// sleep returns true if the deadline came before the end of the release and of ctx.
		if released == name && sleep(time.Until(deadline), done.(chan struct{}), ctx.Done()) {
			err = fmt.Errorf("%w: an earlier release of this name has no answer yet", ErrNoLeader)
		}
		return err == nil
	})
	return err
}
