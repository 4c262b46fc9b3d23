// The properties that mongosh 2.12 has and this shell refuses. `Long` is a class, and `Long()` an
// instance. tests/e2e/shell/test_shell_against_mongosh.py reports any name that is absent here.

Object.assign(exports, {
  assert: `AssertionError CallTracker deepEqual deepStrictEqual doesNotMatch doesNotReject
    doesNotThrow fail ifError match notDeepEqual notDeepStrictEqual rejects strict throws`,
  Binary: `BUFFER_SIZE VECTOR_TYPE fromBits`,
  "Binary()": `put read toBits toFloat32Array toInt8Array toPackedBits value write`,
  BSONRegExp: `parseOptions`,
  "BSONSymbol()": `deprecated`,
  "BsonValue()": `help inspect platforms serverVersions toExtendedJSON topologies`,
  Buffer: `asciiSlice asciiWrite base64Slice base64Write base64urlSlice base64urlWrite compare copy
    equals fill hexSlice hexWrite includes indexOf inspect lastIndexOf latin1Slice latin1Write
    offset parent readBigInt64BE readBigInt64LE readBigUInt64BE readBigUInt64LE readBigUint64BE
    readBigUint64LE readDoubleBE readDoubleLE readFloatBE readFloatLE readInt16BE readInt16LE
    readInt32BE readInt32LE readInt8 readIntBE readIntLE readUInt16BE readUInt16LE readUInt32BE
    readUInt32LE readUInt8 readUIntBE readUIntLE readUint16BE readUint16LE readUint32BE readUint32LE
    readUint8 readUintBE readUintLE swap16 swap32 swap64 ucs2Slice ucs2Write utf8Slice utf8Write
    write writeBigInt64BE writeBigInt64LE writeBigUInt64BE writeBigUInt64LE writeBigUint64BE
    writeBigUint64LE writeDoubleBE writeDoubleLE writeFloatBE writeFloatLE writeInt16BE writeInt16LE
    writeInt32BE writeInt32LE writeInt8 writeIntBE writeIntLE writeUInt16BE writeUInt16LE
    writeUInt32BE writeUInt32LE writeUInt8 writeUIntBE writeUIntLE writeUint16BE writeUint16LE
    writeUint32BE writeUint32LE writeUint8 writeUintBE writeUintLE`,
  Bulk: `toJSON`,
  BulkWriteResult: `getRawResponse getSuccessfullyInsertedIds getUpsertedIdAt getWriteConcernError
    getWriteErrorAt getWriteErrorCount getWriteErrors hasWriteErrors isOk ok`,
  collection: `compactStructuredEncryptionData convertToCapped createSearchIndexes dropSearchIndex
    getIndexSpecs getPlanCache getShardLocation getShardVersion help latencyStats mapReduce reIndex
    updateSearchIndex watch`,
  db: `cloneCollection cloneDatabase commandHelp copyDatabase createEncryptedCollection getLastError
    getLastErrorObj getLogComponents getReplicationInfo help listCommands printCollectionStats
    printReplicationInfo printSecondaryReplicationInfo printShardingStatus printSlaveReplicationInfo
    serverBits setSecondaryOk sql watch`,
  "DBRef()": `namespace`,
  Decimal128: `fromStringWithRounding`,
  Double: `fromString`,
  function: `help`,
  globalThis: `AbortController AbortSignal Blob BroadcastChannel Buffer ByteLengthQueuingStrategy
    CompressionStream CountQueuingStrategy Crypto CryptoKey CustomEvent DBQuery DecompressionStream
    Event EventTarget File FormData Headers Intl LegacyCSharpUUID LegacyJavaUUID LegacyPythonUUID
    MessageChannel MessageEvent MessagePort Navigator Performance PerformanceEntry PerformanceMark
    PerformanceMeasure PerformanceObserver PerformanceObserverEntryList PerformanceResourceTiming
    ReadableByteStreamController ReadableStream ReadableStreamBYOBReader ReadableStreamBYOBRequest
    ReadableStreamDefaultController ReadableStreamDefaultReader Request Response SubtleCrypto
    TextDecoder TextDecoderStream TextEncoder TextEncoderStream TransformStream
    TransformStreamDefaultController URL URLSearchParams WebAssembly WebSocket WritableStream
    WritableStreamDefaultController WritableStreamDefaultWriter async_hooks buffer buildInfo
    child_process clearImmediate clearInterval cls cluster config constants convertShardKeyToHashed
    crypto dgram diagnostics_channel dns domain edit enableTelemetry events fetch help history http
    http2 https inspector isInteractive it log module navigator net os path perf_hooks punycode
    querystring readline repl setImmediate setInterval show snippet sp stream string_decoder sys
    timers tls trace_events tty url util v8 version vm wasi worker_threads zlib`,
  Int32: `fromString`,
  Long: `MAX_UNSIGNED_VALUE TWO_PWR_24 UONE UZERO fromBytes fromBytesBE fromBytesLE
    fromStringStrict`,
  "Long()": `and comp div eq eqz ge getHighBitsUnsigned getLowBitsUnsigned getNumBitsAbs
    greaterThanOrEqual gt gte isEven isNegative isOdd isPositive le lessThanOrEqual lt lte mod mul
    ne neg negate neq not notEquals or rem shiftLeft shiftRight shiftRightUnsigned shl shr shr_u
    shru sub toBytes toBytesBE toBytesLE toSigned toUnsigned xor`,
  MongoError: `addErrorLabel errorLabelSet`,
  ObjectId: `createFromBase64 generate`,
  "ObjectId()": `i0 i1 i2 i3 serializeInto setFromBytes setFromHex`,
  performance: `toJSON`,
  require: `cache extensions main resolve`,
  result: `help`,
  Timestamp: `MAX_VALUE fromBits fromInt fromNumber fromString`,
  "UUID()": `id toBinary`,
  WriteError: `getOperation`,
});
