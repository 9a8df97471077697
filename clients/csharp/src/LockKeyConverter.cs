using System;
using System.ComponentModel;
using System.Globalization;

namespace Ticketing
{
    /// <summary>Converts text to a key, so that configuration and model binding can fill a program's keys.</summary>
    internal sealed class LockKeyConverter : TypeConverter
    {
        public override bool CanConvertFrom(ITypeDescriptorContext? context, Type sourceType) => sourceType == typeof(string);

        public override object? ConvertFrom(ITypeDescriptorContext? context, CultureInfo? culture, object value) =>
            value is string text ? new LockKey(text) : base.ConvertFrom(context, culture, value);
    }
}
