package nbd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"scstore"
	"scstore/fs/blockdev"
)

// handshake negotiates (fixed newstyle). If ok is true, c.export is open and the
// transmission phase begins.
func (c *conn) handshake() (ok bool, err error) {
	defer func() {
		err = errors.Join(err, c.flushOut())
		if !ok || err != nil {
			c.closeExport()
		}
		c.sock.unlimit()
	}()
	c.out = be.AppendUint64(c.out, magicServer)
	c.out = be.AppendUint64(c.out, magicOption)
	c.out = be.AppendUint16(c.out, flagFixedNewstyle|flagNoZeroes)
	if err := c.need(4); err != nil {
		return false, err
	}
	flags := be.Uint32(c.in[c.r:])
	c.r += 4
	if flags&^(flagFixedNewstyle|flagNoZeroes) != 0 {
		return false, fmt.Errorf("client flags %#x: %w", flags, errProtocol)
	}
	c.noZeroes = flags&flagNoZeroes != 0
	for range MaxOptions {
		done, err := c.option()
		if err != nil {
			return false, err
		}
		if done {
			return c.open, nil
		}
	}
	return false, fmt.Errorf("more than %d options: %w", MaxOptions, errProtocol)
}

// option reads and answers one option; done ends the handshake.
func (c *conn) option() (done bool, err error) {
	if err := c.need(optionBytes); err != nil {
		return false, err
	}
	if be.Uint64(c.in[c.r:]) != magicOption {
		return false, fmt.Errorf("read option: %w", errNoMagic)
	}
	option, length := be.Uint32(c.in[c.r+8:]), be.Uint32(c.in[c.r+12:])
	c.r += optionBytes
	beforeTLS := c.tls != nil && c.sock.secure == nil
	if length > MaxOptionBytes {
		if length > MaxSkippedOption || option == optExportName {
			return false, fmt.Errorf("option %d of %d bytes, at most %d: %w", option, length, MaxOptionBytes, errProtocol)
		}
		if err := c.skip(int(length)); err != nil {
			return false, err
		}
		if beforeTLS {
			return false, c.reply(option, repErrNeedTLS, messageNeedTLS)
		}
		if !isKnown(option) {
			return false, c.reply(option, repErrUnsup, "unknown option")
		}
		return false, c.reply(option, repErrTooBig, "too much option data")
	}
	if err := c.need(int(length)); err != nil {
		return false, err
	}
	data := c.in[c.r : c.r+int(length)]
	c.r += int(length)
	if beforeTLS && option != optAbort {
		return false, c.startTLS(option, data)
	}
	return c.answer(option, data)
}

const messageNeedTLS = "this address requires TLS"

// startTLS answers an option before TLS: only STARTTLS has an effect (FORCEDTLS in the
// protocol's terms).
func (c *conn) startTLS(option uint32, data []byte) error {
	switch {
	case option == optExportName: // it has no reply for errors
		return fmt.Errorf("export name without TLS: %w", errProtocol)
	case option != optStartTLS:
		return c.reply(option, repErrNeedTLS, messageNeedTLS)
	case len(data) != 0:
		return c.reply(option, repErrInvalid, messageNoData)
	case c.r != c.w: // anybody on the way could have added it
		return fmt.Errorf("plain data after STARTTLS: %w", errProtocol)
	}
	if err := errors.Join(c.reply(option, repAck, ""), c.flushOut()); err != nil {
		return err
	}
	secure := tls.Server(c.sock.Conn, c.tls)
	if err := secure.HandshakeContext(c.ctx); err != nil {
		return fmt.Errorf("start TLS: %w", err)
	}
	c.sock.secure = secure
	return nil
}

const messageNoData = "option takes no data"

// isKnown reports whether answer supports an option.
func isKnown(option uint32) bool {
	return option >= optExportName && option <= optExtendedHeaders && option != optPeekExport
}

// answer executes one option. data is valid until the next need.
func (c *conn) answer(option uint32, data []byte) (done bool, err error) {
	switch option {
	case optExportName:
		return true, c.exportName(string(data))
	case optAbort:
		return true, errors.Join(c.reply(option, repAck, ""), c.flushOut(), errDisconnect)
	case optInfo, optGo:
		return c.info(option, data)
	case optListMetaContext, optSetMetaContext:
		return false, c.metaContext(option, data)
	case optList, optStructuredReply, optExtendedHeaders, optStartTLS:
		if len(data) != 0 {
			return false, c.reply(option, repErrInvalid, messageNoData)
		}
	default:
		return false, c.reply(option, repErrUnsup, "unknown option")
	}
	switch option {
	case optList:
		return false, c.list()
	case optStructuredReply:
		if c.framing == framingExtended {
			return false, c.reply(option, repErrExtended, "extended headers were negotiated")
		}
		c.framing = framingStructured
		return false, c.reply(option, repAck, "")
	case optExtendedHeaders:
		c.framing = framingExtended
		return false, c.reply(option, repAck, "")
	default: // optStartTLS
		if c.tls != nil {
			return false, c.reply(option, repErrInvalid, "TLS has begun already")
		}
		return false, c.reply(option, repErrPolicy, "this listener does not offer TLS")
	}
}

// reply queues a reply to an option; text is its data.
func (c *conn) reply(option, kind uint32, text string) error {
	if err := c.room(optReplyBytes + len(text)); err != nil {
		return err
	}
	c.out = appendOptReply(c.out, option, kind, []byte(text))
	return nil
}

// refuse answers an option with an error's text.
func (c *conn) refuse(option uint32, err error) error {
	c.s.strangers.log(c.log, slog.LevelInfo, "nbd option refused", err, "option", option)
	return c.reply(option, optionError(err), clip(err.Error(), MaxErrorMessage))
}

// peek opens the export for an option other than GO. The caller releases it, so a query
// does not keep the export in use.
func (c *conn) peek(name string) (Export, error) {
	ctx := blockdev.WithPresence(c.ctx, c.presence.check)
	e, err := c.s.o.Exports.Open(context.WithValue(ctx, clientKey{}, c.sock), name)
	if err != nil {
		return Export{}, fmt.Errorf("open export %q: %w", name, err)
	}
	return e, nil
}

// openExport opens the export that the connection is to use.
func (c *conn) openExport(name string) error {
	if err := c.takeSlot(); err != nil {
		return err
	}
	e, err := c.peek(name)
	if err == nil && e.Device.ReadOnly() {
		c.who = insistent{clientOf(c.sock.Conn), e.Name}
		if err = c.s.insistents.check(c.who, time.Now()); err != nil {
			c.release(e)
		}
	}
	if err != nil {
		<-c.s.slots
		return err
	}
	c.export, c.open = e, true
	c.dev = e.Device
	c.size, c.readOnly = c.dev.Size(), c.dev.ReadOnly()
	if e.Revoked != nil {
		c.keep = context.AfterFunc(e.Revoked, c.end)
	}
	if c.contextsOf != name {
		c.contexts = nil
	}
	for _, context := range c.contexts {
		since, isBitmap := strings.CutPrefix(context, contextBitmap)
		if !isBitmap || e.Hold == nil {
			continue
		}
		if err := e.Hold(since); err != nil {
			c.closeExport()
			return err
		}
	}
	return nil
}

// takeSlot waits until fewer than MaxConnections exports are in use, up to the handshake's
// time limit.
func (c *conn) takeSlot() error {
	select {
	case c.s.slots <- struct{}{}:
		return nil
	default:
	}
	timer := time.NewTimer(time.Until(c.until))
	defer timer.Stop()
	select {
	case c.s.slots <- struct{}{}:
		return nil
	case <-c.ending:
		return errEnding
	case <-timer.C:
		return fmt.Errorf("%d connections: %w", c.s.o.MaxConnections, scstore.ErrBusy)
	}
}

// flagsOf returns the transmission flags of an export.
func (c *conn) flagsOf(e Export) TransmissionFlags {
	f := FlagHasFlags | FlagSendFlush | FlagSendFUA | FlagSendTrim | FlagSendWriteZeroes | FlagSendCache | FlagSendFastZero
	if e.Device.ReadOnly() {
		f |= FlagReadOnly
	}
	if e.MultiConn {
		f |= FlagCanMultiConn
	}
	if c.framing != framingSimple {
		f |= FlagSendDF
	}
	if c.framing == framingExtended && len(c.contexts) == 1 { // filter knows one
		f |= FlagStatusPayload
	}
	return f
}

// exportName answers EXPORT_NAME. The only way to refuse it is to close the connection.
func (c *conn) exportName(name string) error {
	if len(name) > MaxNameBytes {
		return fmt.Errorf("export name of %d bytes: %w", len(name), errProtocol)
	}
	if c.framing == framingExtended {
		return fmt.Errorf("export name with extended headers: %w", errProtocol)
	}
	if err := c.openExport(name); err != nil {
		return err
	}
	if err := c.room(exportReplyBytes + reservedZeroes); err != nil {
		return err
	}
	c.out = be.AppendUint64(c.out, uint64(c.size))
	c.out = be.AppendUint16(c.out, uint16(c.flagsOf(c.export)))
	if !c.noZeroes {
		c.out = append(c.out, make([]byte, reservedZeroes)...)
	}
	return nil
}

// info answers INFO and GO.
func (c *conn) info(option uint32, data []byte) (done bool, err error) {
	r, err := parseInfoRequest(data)
	if err != nil {
		return false, c.refuse(option, err)
	}
	if option == optInfo {
		e, err := c.peek(r.name)
		if err != nil {
			return false, c.refuse(option, err)
		}
		defer c.release(e)
		return false, c.describe(option, e, r.types)
	}
	if err := c.openExport(r.name); errors.Is(err, errEnding) {
		return false, err
	} else if err != nil {
		return false, c.refuse(option, err)
	}
	return true, c.describe(option, c.export, r.types)
}

// describe sends the replies to INFO and GO. Name and description are sent on request only.
func (c *conn) describe(option uint32, e Export, types []uint16) error {
	var b []byte
	b = be.AppendUint16(b, infoExport)
	b = be.AppendUint64(b, uint64(e.Device.Size()))
	b = be.AppendUint16(b, uint16(c.flagsOf(e)))
	if err := c.reply(option, repInfo, string(b)); err != nil {
		return err
	}
	b = be.AppendUint16(b[:0], infoBlockSize)
	b = be.AppendUint32(b, 1)
	b = be.AppendUint32(b, scstore.BlockSize)
	b = be.AppendUint32(b, MaxPayload)
	if err := c.reply(option, repInfo, string(b)); err != nil {
		return err
	}
	sent := map[uint16]bool{}
	for _, t := range types {
		text := ""
		switch {
		case sent[t]:
			continue
		case t == infoName:
			text = e.Name
		case t == infoDescription && e.Description != "":
			text = e.Description
		default:
			continue
		}
		sent[t] = true
		b = append(be.AppendUint16(b[:0], t), clip(text, MaxNameBytes)...)
		if err := c.reply(option, repInfo, string(b)); err != nil {
			return err
		}
	}
	return c.reply(option, repAck, "")
}

// list answers LIST: name length 4 | name | description.
func (c *conn) list() error {
	exports, err := c.s.o.Exports.List(context.WithValue(c.ctx, clientKey{}, c.sock))
	if err != nil {
		return c.refuse(optList, fmt.Errorf("list exports: %w", err))
	}
	for _, e := range exports {
		if len(e.Name) > MaxNameBytes {
			continue // this protocol cannot express its name
		}
		data := appendString(nil, e.Name)
		data = append(data, clip(e.Description, MaxNameBytes)...)
		if err := c.reply(optList, repServer, string(data)); err != nil {
			return err
		}
	}
	return c.reply(optList, repAck, "")
}

// metaContext answers LIST and SET_META_CONTEXT.
func (c *conn) metaContext(option uint32, data []byte) error {
	isSet := option == optSetMetaContext
	if isSet {
		c.contexts = nil // every request clears the earlier selection, even if it fails
	}
	if c.framing == framingSimple {
		return c.reply(option, repErrInvalid, "structured replies were not negotiated")
	}
	r, err := parseContextRequest(data)
	if err != nil {
		return c.refuse(option, err)
	}
	e, err := c.peek(r.name)
	if err != nil {
		return c.refuse(option, err)
	}
	c.release(e)
	var found []string
	for _, name := range e.contexts() {
		if r.selects(name, isSet) {
			found = append(found, name)
		}
	}
	if isSet {
		c.contexts, c.contextsOf = found, r.name
	}
	for i, name := range found {
		id := uint32(0) // LIST has none
		if isSet {
			id = firstContext + uint32(i)
		}
		if err := c.reply(option, repMetaContext, string(be.AppendUint32(nil, id))+name); err != nil {
			return err
		}
	}
	return c.reply(option, repAck, "")
}
