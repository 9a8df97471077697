using System;

namespace Xunit
{
    /// <summary>Skips a test that can't run on this system.</summary>
    internal sealed class SkipException : Exception
    {
        internal SkipException(string reason) : base(reason)
        {
        }
    }
}
