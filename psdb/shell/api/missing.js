// The properties that mongosh 2.14 has on Node 26, and this shell lacks. `Long` is a class, and
// `Long()` an instance. tests/e2e/shell/test_shell_against_mongosh.py reports any absent name.

// Methods and objects. Using one is refused.
exports.MISSING = {
  assert: `Assert AssertionError CallTracker deepEqual deepStrictEqual doesNotMatch doesNotReject
    doesNotThrow fail ifError match notDeepEqual notDeepStrictEqual partialDeepStrictEqual rejects
    strict throws`,
  Binary: `fromBits`,
  "Binary()": `put read toBits toFloat32Array toInt8Array toPackedBits value write`,
  BSONRegExp: `parseOptions`,
  "BSONSymbol()": `deprecated`,
  "BsonValue()": `help inspect platforms serverVersions toExtendedJSON topologies`,
  Buffer: `asciiSlice asciiWrite base64Slice base64Write base64urlSlice base64urlWrite compare copy
    equals hexSlice hexWrite inspect latin1Slice latin1Write offset parent readBigInt64BE
    readBigInt64LE readBigUInt64BE readBigUInt64LE readBigUint64BE readBigUint64LE readDoubleBE
    readDoubleLE readFloatBE readFloatLE readInt16BE readInt16LE readInt32BE readInt32LE readInt8
    readIntBE readIntLE readUInt16BE readUInt16LE readUInt32BE readUInt32LE readUInt8 readUIntBE
    readUIntLE readUint16BE readUint16LE readUint32BE readUint32LE readUint8 readUintBE readUintLE
    swap16 swap32 swap64 ucs2Slice ucs2Write utf8Slice utf8Write write writeBigInt64BE
    writeBigInt64LE writeBigUInt64BE writeBigUInt64LE writeBigUint64BE writeBigUint64LE
    writeDoubleBE writeDoubleLE writeFloatBE writeFloatLE writeInt16BE writeInt16LE writeInt32BE
    writeInt32LE writeInt8 writeIntBE writeIntLE writeUInt16BE writeUInt16LE writeUInt32BE
    writeUInt32LE writeUInt8 writeUIntBE writeUIntLE writeUint16BE writeUint16LE writeUint32BE
    writeUint32LE writeUint8 writeUintBE writeUintLE`,
  Bulk: `getOperations help toJSON`,
  "Bulk.find()": `help`,
  BulkWriteResult: `getRawResponse getSuccessfullyInsertedIds getUpsertedIdAt getWriteConcernError
    getWriteErrorAt getWriteErrorCount getWriteErrors hasWriteErrors isOk`,
  collection: `compactStructuredEncryptionData convertToCapped createSearchIndexes dropSearchIndex
    getIndexSpecs getPlanCache getShardLocation getShardVersion help latencyStats mapReduce reIndex
    updateSearchIndex watch`,
  console: `assert clear count countReset dir dirxml group groupCollapsed groupEnd trace`,
  crypto: `Certificate Cipher Cipheriv Decipher Decipheriv DiffieHellman DiffieHellmanGroup ECDH
    Hash Hmac KeyObject Sign Verify X509Certificate checkPrime checkPrimeSync constants
    createCipheriv createDecipheriv createDiffieHellman createDiffieHellmanGroup createECDH
    createHash createHmac createPrivateKey createPublicKey createSecretKey createSign createVerify
    default diffieHellman generateKey generateKeyPair generateKeyPairSync generateKeySync
    generatePrime generatePrimeSync getCipherInfo getCiphers getCurves getDiffieHellman getFips
    getHashes hash hkdf hkdfSync pbkdf2 pbkdf2Sync privateDecrypt privateEncrypt publicDecrypt
    publicEncrypt randomFill randomFillSync randomInt scrypt scryptSync secureHeapUsed
    setEngine setFips sign subtle timingSafeEqual verify webcrypto`,
  cursor: `addOption disableBlockWarnings help maxAwaitTimeMS oplogReplay tailable`,
  date: `toTemporalInstant`,
  db: `commandHelp createEncryptedCollection getLastError getLastErrorObj getLogComponents
    getReplicationInfo help listCommands printCollectionStats printReplicationInfo
    printSecondaryReplicationInfo printShardingStatus serverBits setSecondaryOk sql watch`,
  Decimal128: `fromStringWithRounding`,
  Double: `fromString`,
  EJSON: `help`,
  "explain()": `getCollection getVerbosity help mapReduce setVerbosity`,
  fs: `Dir Dirent FileReadStream FileWriteStream ReadStream Stats Utf8Stream WriteStream access
    accessSync appendFile chmod chmodSync chown chownSync close closeSync copyFile copyFileSync cp
    cpSync createReadStream createWriteStream exists fchmod fchmodSync fchown fchownSync fdatasync
    fdatasyncSync fstat fstatSync fsync fsyncSync ftruncate ftruncateSync futimes futimesSync glob
    globSync lchown lchownSync link linkSync lstat lstatSync lutimes lutimesSync mkdir mkdtemp
    mkdtempDisposableSync mkdtempSync mkstemp mkstempSync open openAsBlob openAsBlobSync openSync
    opendir opendirSync promises read readFile readSync readdir readlink readlinkSync readv
    readvSync realpath realpathSync rename renameSync rm rmSync rmdir rmdirSync stat statfs
    statfsSync symlink symlinkSync truncate truncateSync unlink unlinkSync unwatchFile utimes
    utimesSync watch watchFile write writeFile writeSync writev writevSync`,
  globalThis: `AbortController AbortSignal Blob BroadcastChannel Buffer ByteLengthQueuingStrategy
    CloseEvent CompressionStream CountQueuingStrategy Crypto CryptoKey CustomEvent DBQuery
    DecompressionStream ErrorEvent Event EventTarget File FormData Headers Intl LegacyCSharpUUID
    LegacyJavaUUID LegacyPythonUUID MessageChannel MessageEvent MessagePort Navigator Performance
    PerformanceEntry PerformanceMark PerformanceMeasure PerformanceObserver
    PerformanceObserverEntryList PerformanceResourceTiming QuotaExceededError
    ReadableByteStreamController ReadableStream ReadableStreamBYOBReader ReadableStreamBYOBRequest
    ReadableStreamDefaultController ReadableStreamDefaultReader Request Response Storage
    SubtleCrypto Temporal TextDecoder TextDecoderStream TextEncoder TextEncoderStream
    TransformStream TransformStreamDefaultController URL URLPattern URLSearchParams WebAssembly
    WebSocket WritableStream WritableStreamDefaultController WritableStreamDefaultWriter async_hooks
    buffer buildInfo child_process clearImmediate clearInterval cls cluster config constants
    convertShardKeyToHashed dgram diagnostics_channel dns domain edit enableTelemetry events fetch
    help history http http2 https inspector isInteractive it log module navigator net os path
    perf_hooks punycode querystring readline repl sessionStorage setImmediate setInterval show
    snippet sp stream string_decoder sys timers tls trace_events tty url util v8 version vm wasi
    worker_threads zlib`,
  Int32: `fromString`,
  Long: `fromBytes fromBytesBE fromBytesLE fromStringStrict`,
  "Long()": `and comp div eq eqz ge getHighBitsUnsigned getLowBitsUnsigned getNumBitsAbs
    greaterThanOrEqual gt gte isEven isNegative isOdd isPositive le lessThanOrEqual lt lte mod mul
    ne neg negate neq not notEquals or rem shiftLeft shiftRight shiftRightUnsigned shl shr shr_u
    shru sub toBytes toBytesBE toBytesLE toSigned toUnsigned xor`,
  Mongo: `bulkWrite connect convertShardKeyToHashed getClientEncryption getCollection getKeyVault
    getReadConcern getReadPref getReadPrefMode getReadPrefTagSet getURI getWriteConcern help
    isCausalConsistency platforms setCausalConsistency setReadConcern setSecondaryOk setWriteConcern
    show use watch`,
  MongoError: `addErrorLabel errorLabelSet`,
  ObjectId: `createFromBase64 generate`,
  "ObjectId()": `i0 i1 i2 i3 serializeInto setFromBytes setFromHex`,
  performance: `addEventListener clearMarks clearMeasures clearResourceTimings dispatchEvent
    eventLoopUtilization getEntries getEntriesByName getEntriesByType mark markResourceTiming
    measure nodeTiming onresourcetimingbufferfull removeEventListener setResourceTimingBufferSize
    timerify toJSON`,
  process: `abort addListener addUncaughtExceptionCaptureCallback allowedNodeEnvironmentFlags assert
    availableMemory binding chdir config constrainedMemory cpuUsage cwd dlopen domain emit
    emitWarning eventNames execArgv execve features finalization getActiveResourcesInfo
    getBuiltinModule getMaxListeners getegid geteuid getgid getgroups getuid
    hasUncaughtExceptionCaptureCallback hrtime initgroups kill listenerCount listeners loadEnvFile
    mainModule memoryUsage moduleLoadList nextTick off on once openStdin prependListener
    prependOnceListener rawListeners reallyExit ref release removeAllListeners removeListener report
    resourceUsage setMaxListeners setSourceMapsEnabled setUncaughtExceptionCaptureCallback setegid
    seteuid setgid setgroups setuid stderr stdin threadCpuUsage umask unref uptime versions`,
  "process.stdout": `addListener clearLine clearScreenDown cork cursorTo destroy destroySoon emit
    end eventNames getMaxListeners listenerCount listeners moveCursor off on once pipe
    prependListener prependOnceListener rawListeners removeAllListeners removeListener
    setDefaultEncoding setMaxListeners uncork writableBuffer`,
  require: `cache extensions main resolve`,
  result: `help`,
  rs: `help reconfigForPSASet`,
  session: `advanceClusterTime advanceOperationTime bulkWrite getClusterTime getOperationTime
    getOptions help platforms`,
  sh: `abortMoveCollection abortReshardCollection abortUnshardCollection checkMetadataConsistency
    commitReshardCollection disableAutoMerger disableAutoSplit disableMigrations enableAutoMerger
    enableAutoSplit enableMigrations getShardedDataDistribution
    getTransitionToDedicatedConfigServerStatus help isAutoMergerEnabled isConfigShardEnabled
    moveRange removeShardTag removeTagRange shardAndDistributeCollection shardDrainingStatus
    startAutoMerger stopAutoMerger`,
  Stats: `isBlockDevice isCharacterDevice isFIFO isSocket isSymbolicLink`,
  Timestamp: `fromBits fromInt fromNumber fromString`,
  "UUID()": `toBinary`,
  WriteError: `getOperation`,
};

// Reading one is refused, because a comparison with a placeholder would silently be false.
exports.CONSTANTS = {
  Binary: `BUFFER_SIZE VECTOR_TYPE`,
  fs: `F_OK R_OK W_OK X_OK constants`,
  Long: `MAX_UNSIGNED_VALUE TWO_PWR_24 UONE UZERO`,
  process: `arch argv0 debugPort execPath pid platform ppid sourceMapsEnabled title version`,
  "process.stdout": `autoClose closed destroyed errored fd readable writable writableAborted
    writableCorked writableEnded writableFinished writableHighWaterMark writableLength
    writableNeedDrain writableObjectMode`,
  Stats: `atimeInstant birthtime birthtimeInstant birthtimeMs ctimeInstant mtimeInstant`,
  Timestamp: `MAX_VALUE`,
};

// Methods that only throw an error in mongosh.
exports.REMOVED = {
  cursor: `maxScan`,
  db: `cloneCollection cloneDatabase copyDatabase printSlaveReplicationInfo`,
  Mongo: `setSlaveOk`,
  rs: `printSlaveReplicationInfo`,
};

exports.NODE_MODULES = `assert/strict async_hooks buffer child_process cluster console constants
  crypto dgram diagnostics_channel dns dns/promises domain events fs/promises http http2 https
  inspector inspector/promises module net node:sea node:sqlite node:test node:test/reporters os path
  path/posix path/win32 perf_hooks process punycode querystring readline readline/promises repl
  stream stream/consumers stream/promises stream/web string_decoder sys timers timers/promises tls
  trace_events tty url util util/types v8 vm wasi worker_threads zlib`;
